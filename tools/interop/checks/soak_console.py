"""A user who keeps the consoles of all nodes open during the soak test."""

import base64
import http.client
import itertools

from check import expect
from console_api import ApiError, Console

from .soak_cluster import SoakCluster
from .soak_logs import Log

PAGES = ("overview", "overview/history", "overview/quorum", "health", "topics", "groups", "diagnostics/clients",
         "diagnostics/slow-requests", "diagnostics/transactions", "access/acls", "rebalance")
# A restart ends the sessions of a node, and the other nodes cannot reach it meanwhile.
OUTAGE_CODES = ("login_required", "unavailable", "timeout")
NEWEST_RECORDS = 20


class Visitor:
    def __init__(self, cluster: SoakCluster) -> None:
        self.cluster, self.pages = cluster, 0
        self.sessions: dict[int, Console] = {}
        self.visits = itertools.cycle(itertools.product(PAGES, cluster.brokers))

    def visit(self) -> None:
        """Opens the next page. Nodes may be down."""
        page, node = next(self.visits)
        try:
            console = self.sessions.pop(node, None) or self.cluster.console("admin", node)
            console.get(page)
        except ApiError as error:
            expect(error.code in OUTAGE_CODES, f"the console of node {node}, {page}: {error}")
        except (OSError, http.client.HTTPException):
            return
        else:
            self.sessions[node] = console
            self.pages += 1

    def audit(self, logs: list[Log]) -> None:
        """While all nodes run, each must serve every page and the right records."""
        for node in self.cluster.brokers:
            console = self.cluster.console("admin", node)
            for page in (*PAGES, "diagnostics/mirrors"):
                console.get(page)
            for log in logs:
                page = console.post("records", topic=log.topic, limit=NEWEST_RECORDS)
                expect(page["items"], f"the console of node {node} shows no records of {log.topic}: {page}")
                for item in page["items"]:
                    key, value = (item[part] and base64.b64decode(item[part]["base64"]) for part in ("key", "value"))
                    log.expect_record(item["partition"], item["offset"], item["timestamp_ms"], key, value)
            console.post("session/logout")
