"""A disk that hangs in a cluster."""

from check import Context, check
from loop_disk import LoopDisk

from .controllers import OPTIONS, TOPIC, expect_records, start_with_records, three_nodes, wait_for_line, wait_for_replicas, write


@check("failover: others take over from a disk that hangs, and its replicas return with it",
       **{**OPTIONS, "needs": ("venv", "loop")}, long=True)
def hanging_disk(context: Context) -> None:
    with LoopDisk(context.work, "ext4", 256) as disk, three_nodes(context) as cluster:
        node = cluster.nodes[0]
        node.data = disk.path / "data"
        start_with_records(context, 30)
        wait_for_replicas(context, TOPIC)
        disk.freeze()
        try:
            write(context, range(30, 60))
            wait_for_line(node, "writes to a log directory do not complete")
        finally:
            disk.thaw()
        wait_for_replicas(context, TOPIC)
        expect_records(context, 60)
