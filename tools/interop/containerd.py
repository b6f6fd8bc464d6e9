"""The configuration and the images of containerd, which has no registry."""

import json
import platform
import re
import shutil
import tempfile
from pathlib import Path

import provision
from client import run
from network import Network

PROGRAMS = provision.CONTAINERD / "usr/bin"


def configure(directory: Path) -> Path:
    """Returns the configuration file. Pods join the bridge of the `Network`."""
    directory.mkdir()
    addresses = {"subnet": "10.9.0.0/24", "rangeEnd": "10.9.0.199", "gateway": Network.CLIENTS}
    (directory / "pods.conflist").write_text(json.dumps({"cniVersion": "0.4.0", "name": "pods", "plugins": [
        {"type": "bridge", "bridge": "bridge", "isDefaultGateway": True, "hairpinMode": True, "ipam": {"type": "host-local", **addresses}}]}))
    (directory / "config.toml").write_text(f"""
        version = 2
        disabled_plugins = ["io.containerd.internal.v1.opt"]
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "pause:1"
        restrict_oom_score_adj = true
        disable_apparmor = true
        cni = {{bin_dir = "{provision.CONTAINERD}/usr/lib/cni", conf_dir = "{directory}"}}
        """)
    return directory / "config.toml"


def load(image: Path) -> None:
    run([PROGRAMS / "ctr", "--namespace=k8s.io", "--connect-timeout=60s", "images", "import", image], seconds=300)


def load_pause() -> None:
    """The image whose process holds the namespaces of a pod."""
    load_files("pause:1", {"Cmd": ["/bin/sleep", "infinity"]}, "/bin/sleep", *libraries(Path("/bin/sleep")))


def load_kafka() -> None:
    """Loads a substitute for Apache Kafka's image, with the same jars at the same path."""
    java = Path(shutil.which("java") or "java").resolve().parents[1]
    load_files(f"apache/kafka:{provision.KAFKA_VERSION}", {"Env": [f"PATH={java}/bin"]}, "--exclude=src.zip",
               *(java / name for name in ("bin", "conf", "lib")), *libraries(java / "bin/java", java / "lib/server/libjvm.so"),
               f"--directory={provision.JARS}", r"--transform=s,^\.,opt/kafka/libs,", ".")


def libraries(*programs: Path) -> set[str]:
    return {path for path in re.findall(r"(/\S+) \(0x", run(["ldd", *programs])[0]) if "/../" not in path}


def load_files(name: str, config: dict[str, list[str]], *tar_arguments: str | Path) -> None:
    """Loads an image with files of this machine."""
    with tempfile.TemporaryDirectory() as directory:
        layer = Path(directory, "layer")
        run(["tar", "--create", "--dereference", "--ignore-failed-read", "--file", layer, *tar_arguments], seconds=300)
        layer.with_name("config").write_text(json.dumps({
            "architecture": platform.machine(), "os": "linux", "config": config,
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{provision.digest(layer)}"]}}))
        layer.with_name("manifest.json").write_text(json.dumps([{"Config": "config", "RepoTags": [name], "Layers": ["layer"]}]))
        run(["tar", "--create", "--file=image", "manifest.json", "config", "layer"], cwd=directory, seconds=300)
        load(layer.with_name("image"))
