"""The Debian package and its unit under systemd."""

import shutil
import socket
from pathlib import Path

import isolation
from booted_system import BootedSystem
from check import Context, check, expect

from .applications import Numbers, expect_numbers
from .confluent import until
from .manual import blocks_of
from .packages import ONLY, only_file, package_programs_under_test
from .released_packages import package_of
from .releases import BUILD_SECONDS, FIRST_WITH_QUORUM

CONFIGURATION = "/etc/millrace/server.properties"


class Service:
    """The unit in a new system, which has the packages in /dist."""

    bootstrap = "127.0.0.1:9092"

    def __init__(self, work: Path, *packages: Path) -> None:
        self.system = BootedSystem(work)
        self.run = self.system.run
        self.run("mkdir /dist")
        for package in packages:
            shutil.copy(package, self.system.root / "dist")

    def show(self, name: str) -> str:
        return self.run(f"systemctl show --value --property={name} millrace")

    def journal(self) -> str:
        return self.run("journalctl --sync; journalctl --unit=millrace --output=cat")

    def expect_state(self, **wanted: str) -> None:
        found = {name: self.show(name) for name in wanted}
        expect(found == wanted, f"the unit has {found} instead of {wanted}:\n{self.journal()[-1500:]}")

    def expect_ready(self, package: Path) -> None:
        """Does not wait, because systemd has waited for the broker's notification."""
        socket.create_connection(("127.0.0.1", 9092)).close()
        self.expect_state(ActiveState="active", UnitFileState="enabled")
        process = f"/proc/{self.show('MainPID')}"
        user, _, version, *_ = self.run(f"stat --format=%U {process}; {process}/exe --version").split()
        expect(user == "millrace" and f"_{version}_" in package.name, f"{user} runs version {version} instead of {package.name}")


@check("systemd: the Debian package is installed, upgraded from 0.4 under load, supervised and removed",
       needs=(*isolation.NEEDS, "debian", "venv"), seconds=BUILD_SECONDS + 900, long=True, **ONLY)
def debian_package(context: Context) -> None:
    old, new = package_of(FIRST_WITH_QUORUM, "*.deb"), only_file(package_programs_under_test(context, "deb"), "*.deb")

    def trial() -> None:
        service = context.broker = Service(context.work, old, new)
        install(service, old)
        service.run(f"echo num.partitions=3 >>{CONFIGURATION}")
        numbers = Numbers(context, "numbers")
        expect_progress(numbers)
        service.run(f"dpkg --install /dist/{new.name}")
        service.expect_ready(new)
        service.expect_state(NeedDaemonReload="no")
        expect_progress(numbers)
        service.system.reboot()
        service.expect_ready(new)
        expect("Failed with result" not in service.journal(), f"a shutdown has failed:\n{service.journal()[-3000:]}")
        expect_supervision(service, numbers)
        numbers.finish()
        expect_removal(service, new)
        install(service, new)
        expect_numbers(context, numbers)
        expect_refused_start(service)
        expect_start_without_quorum(service)

    isolation.run_isolated(context, trial)


def install(service: Service, package: Path) -> None:
    service.run(f"apt install ./dist/{package.name}")
    service.expect_state(ActiveState="inactive", UnitFileState="disabled")
    service.run(blocks_of("start/install", "Debian package")[0].splitlines()[1].removeprefix("sudo "))
    service.expect_ready(package)
    owner = service.run("stat --format='%U %G %a' /var/lib/millrace")
    expect(owner == "millrace millrace 750", f"/var/lib/millrace has {owner}")


def expect_progress(numbers: Numbers) -> None:
    wanted = numbers.count + 200
    until(lambda: numbers.count - len(numbers.client) > wanted, "the broker acknowledges no records", 120)


def expect_supervision(service: Service, numbers: Numbers) -> None:
    service.run("systemctl kill --signal=HUP millrace")
    expect_progress(numbers)
    last = service.show("WatchdogTimestampMonotonic")
    until(lambda: service.show("WatchdogTimestampMonotonic") != last, "the broker does not notify the watchdog")
    service.expect_state(ActiveState="active", NRestarts="0")
    for restarts, (name, result) in enumerate((("KILL", "signal"), ("STOP", "watchdog")), 1):
        service.run(f"systemctl kill --signal={name} millrace")
        expect_progress(numbers)
        service.expect_state(ActiveState="active", NRestarts=str(restarts))
        expect(f"Failed with result '{result}'" in service.journal(), f"after SIG{name}:\n{service.journal()[-3000:]}")


def expect_removal(service: Service, package: Path) -> None:
    service.run(f"systemctl stop millrace; dpkg --install /dist/{package.name}")
    service.expect_state(ActiveState="inactive", Result="success")
    service.run("systemctl start millrace; apt remove --yes millrace")
    service.expect_state(ActiveState="inactive", LoadState="not-found")
    service.run(f"grep num.partitions=3 {CONFIGURATION}")
    service.run("apt purge --yes millrace")
    left = service.run("find /etc /usr /var/lib/systemd -name '*millrace*'")
    expect(not left, f"the purge has left {left}")


def expect_refused_start(service: Service) -> None:
    """The unit protects other directories, and systemd gives up on a broker that cannot start."""
    service.run(f"install -d -o millrace /srv/logs; echo log.dirs=/srv/logs/single >{CONFIGURATION}")
    service.run("systemctl reset-failed millrace; systemctl restart millrace", code=1)
    until(lambda: service.show("ActiveState") == "failed", "systemd restarts the broker for ever", 120)
    expect("Read-only file system" in service.journal(), f"the log lacks the reason:\n{service.journal()[-1500:]}")
    service.run("cd /etc/systemd/system; mkdir millrace.service.d;"
                r"printf '[Service]\nReadWritePaths=/srv/logs\n' >millrace.service.d/override.conf;"
                "systemctl daemon-reload; systemctl reset-failed millrace; systemctl start millrace")


def expect_start_without_quorum(service: Service) -> None:
    """The first node of a cluster does not block `systemctl`, and outlasts the watchdog's 30 s."""
    settings = ("log.dirs=/srv/logs/cluster process.roles=broker,controller node.id=1 controller.listener.names=CONTROLLER "
                "listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093 "
                "controller.quorum.voters=1@127.0.0.1:9093,2@127.0.0.2:9093,3@127.0.0.3:9093")
    service.run(rf"printf '%s\n' {settings} >{CONFIGURATION}; systemctl restart millrace; sleep 35")
    service.expect_state(ActiveState="active", NRestarts="0")
    expect("waiting" in service.show("StatusText"), f"the status is `{service.show('StatusText')}`")
    service.run("systemctl stop millrace")
    service.expect_state(ActiveState="inactive", Result="success")
