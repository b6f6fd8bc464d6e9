"""Installs the dependencies of the checks, once, into `.cache/` of the checkout."""

import hashlib
import os
import platform
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
CACHE = (ROOT / ".cache").resolve()
KAFKA_VERSION = "4.3.1"
JARS = CACHE / f"kafka-{KAFKA_VERSION}"
# The version of the controllers of clusters.
CONTROLLER_VERSION = os.environ.get("INTEROP_CONTROLLERS", KAFKA_VERSION)
CONTROLLER_JARS = CACHE / f"kafka-{CONTROLLER_VERSION}"
CLASSES = CACHE / "kafka-classes"
BROKER_ARCHIVE, TOOLS_ARCHIVE = CLASSES / "broker.jsa", CLASSES / "tools.jsa"
TOOLS_JAR = CLASSES / "KafkaTools.jar"
APPLICATION_SOURCES = HERE / "applications"
APPLICATIONS = CACHE / "applications"
VENV = CACHE / "venv"
QUICKSTART = ROOT / "docs" / "quickstart"
NODE_MODULES = CACHE / "quickstart"
GO_SOURCES = HERE / "franz-go"
GO_PROGRAMS = CACHE / "franz-go"
PROMETHEUS = CACHE / "prometheus"
SECCOMP_PROFILE = Path("/usr/share/containers/seccomp.json")
HELM = CACHE / "helm" / "bin" / "helm"
WEED = CACHE / "seaweedfs" / "bin" / "weed"
KUBERNETES = CACHE / "kubernetes"
KUBERNETES_NODE, CONTAINERD, DEBIAN = CACHE / "kubernetes-node", CACHE / "containerd", CACHE / "debian"
CUSTOM_RESOURCES = CACHE / "custom-resources"
RDKAFKA_BINARY = ROOT / "target" / "checked" / "rdkafka_application"


class Missing(Exception):
    """A dependency cannot be installed. The text says what to install manually."""


class NeedsAdministrator(Missing):
    """A system package is missing, and this process cannot install it."""


def say(text):
    print(text, flush=True)


def run(command, timeout=900, **options):
    """Runs a command. Raises `Missing` with the end of its output if it fails."""
    try:
        done = subprocess.run(
            [str(part) for part in command], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT, text=True, timeout=timeout, **options,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Missing(f"{command[0]}: {error}") from error
    if done.returncode:
        tail = "\n".join(done.stdout.strip().splitlines()[-8:])
        raise Missing(f"`{' '.join(map(str, command))}` exited with {done.returncode}:\n{tail}")
    return done.stdout


class Unsupported(Exception):
    """This machine lacks a capability that cannot be installed. The text says why."""


_apt_updated = False


def package(command, apt_name):
    """Installs `command` with apt-get if it is missing."""
    global _apt_updated
    if shutil.which(command):
        return
    remedy = f"{command} is missing: install it (Debian: apt-get install {apt_name})"
    if os.geteuid() != 0 or not shutil.which("apt-get"):
        raise NeedsAdministrator(remedy)
    environment = dict(os.environ, DEBIAN_FRONTEND="noninteractive")
    try:
        if not _apt_updated:
            run(["apt-get", "update", "-q"], env=environment)
            _apt_updated = True
        run(["apt-get", "install", "-y", "-q", "--no-install-recommends", *apt_name.split()],
            env=environment)
    except Missing as error:
        raise Missing(f"{remedy}; apt-get failed: {error}") from error
    if not shutil.which(command):
        raise Missing(remedy)


def conda(directory, *packages):
    """Installs packages of conda-forge in `directory`."""
    if not shutil.which("micromamba"):
        raise Unsupported(f"micromamba is missing, which installs {', '.join(packages)}")
    shutil.rmtree(directory, ignore_errors=True)
    run(["micromamba", "create", "--quiet", "--yes", "--prefix", directory, "--channel", "conda-forge", *packages])


def digest(*files):
    hashed = hashlib.sha256()
    for file in files:
        hashed.update(file.read_bytes())
    return hashed.hexdigest()


def once(directory, version, build):
    """Runs `build` unless `directory` was already built for this version."""
    stamp = directory / ".stamp"
    if stamp.exists() and stamp.read_text() == version:
        return
    directory.mkdir(parents=True, exist_ok=True)
    build()
    stamp.write_text(version)


def jdk():
    package("javac", "default-jdk-headless")


def maven(pom: Path, version: str, directory: Path, *flags: str) -> Path:
    """Downloads the dependencies of `pom` into `directory`, and returns that."""

    def fetch() -> None:
        package("mvn", "maven")
        for old in directory.glob("*.jar"):
            old.unlink()
        # Java ignores HOME, and the user of a container often has no other home.
        run(["mvn", "-q", "-B", "-f", pom, "dependency:copy-dependencies", f"-Dkafka.version={version}", *flags,
             f"-DoutputDirectory={directory}", f"-Dmaven.repo.local={Path.home() / '.m2/repository'}"])

    once(directory, digest(pom), fetch)
    return directory


def kafka(version: str) -> Path:
    """One version of Apache Kafka. Returns the directory of its jars."""
    return maven(HERE / "pom.xml", version, CACHE / f"kafka-{version}")


def jars():
    """Apache Kafka, broker and tools."""
    jdk()
    kafka(KAFKA_VERSION)
    kafka(CONTROLLER_VERSION)
    once(CLASSES, digest(HERE / "pom.xml", HERE / "KafkaTools.java", HERE / "class_archives.py") + run(["java", "--version"]), classes)


def classes() -> None:
    """Compiles `KafkaTools`, and archives the classes that Kafka loads."""
    import class_archives  # It imports this module.
    for old in CLASSES.iterdir():
        old.unlink()
    with tempfile.TemporaryDirectory() as compiled:
        run(["javac", "-proc:none", "-cp", f"{JARS}/*", "-d", compiled, HERE / "KafkaTools.java"])
        run(["jar", "--create", "--file", TOOLS_JAR, "-C", compiled, "."])
    try:
        class_archives.create()
    except (RuntimeError, subprocess.SubprocessError) as error:
        for archive in (BROKER_ARCHIVE, TOOLS_ARCHIVE):
            archive.unlink(missing_ok=True)
        say(f"Kafka's tools will start slowly, because their classes could not be archived: {error}")


def streams(version: str) -> Path:
    """One version of Kafka Streams. Returns the directory of its jars."""
    return maven(APPLICATION_SOURCES / "pom.xml", version, APPLICATIONS / f"streams-{version}",
                 "-DincludeArtifactIds=kafka-streams,rocksdbjni")


def jmx_exporter(version: str) -> Path:
    """One version of Prometheus' JMX exporter. Returns its jar."""
    directory = maven(HERE / "jmx-exporter" / "pom.xml", KAFKA_VERSION, CACHE / f"jmx-exporter-{version}",
                      f"-Dexporter.version={version}", "-DincludeArtifactIds=jmx_prometheus_javaagent")
    return directory / f"jmx_prometheus_javaagent-{version}.jar"


def applications():
    """Kafka Streams, and the compiled Java applications."""
    jars()
    libraries, sources = streams(KAFKA_VERSION), sorted(APPLICATION_SOURCES.glob("*.java"))
    once(APPLICATIONS, digest(*sources) + KAFKA_VERSION,
         lambda: run(["javac", "-proc:none", "-cp", f"{JARS}/*:{libraries}/*", "-d", APPLICATIONS, *sources]))


def venv(directory=VENV, requirements=HERE / "requirements.txt"):
    """A virtual environment, by default the one with confluent-kafka, kafka-python and aiokafka."""

    def build():
        try:
            run([sys.executable, "-m", "venv", "--clear", directory])
        except Missing:
            install_venv_module()
            run([sys.executable, "-m", "venv", "--clear", directory])
        run([directory / "bin" / "pip", "install", "-q", "--disable-pip-version-check",
             "-r", requirements])

    once(directory, digest(requirements) + sys.version, build)


def install_venv_module():
    if os.geteuid() != 0 or not shutil.which("apt-get"):
        raise NeedsAdministrator("python3 has no venv module: install it (Debian: apt-get install python3-venv)")
    run(["apt-get", "update", "-q"])
    run(["apt-get", "install", "-y", "-q", "--no-install-recommends", "python3-venv"],
        env=dict(os.environ, DEBIAN_FRONTEND="noninteractive"))


def kcat():
    package("kcat", "kcat")


def kerberos() -> None:
    """A KDC, `kinit`, and the library with which kcat uses them. Without a realm of their own, the packages' services do not run."""
    package("kadmin.local", "krb5-kdc krb5-admin-server krb5-user libsasl2-modules-gssapi-mit")


def strimzi_oauth() -> Path:
    """Strimzi's OAuth classes. Returns the directory of their jars, which also has those of Kafka."""
    return maven(HERE / "strimzi-oauth" / "pom.xml", KAFKA_VERSION, CACHE / "strimzi-oauth")


def kafkajs():
    """The Node.js modules of the quick start."""
    package("node", "nodejs")
    manifests = [QUICKSTART / "package.json", QUICKSTART / "package-lock.json"]

    def build():
        package("npm", "npm")
        for file in manifests:
            shutil.copy(file, NODE_MODULES / file.name)
        run(["npm", "ci", "--no-audit", "--no-fund", "--prefix", NODE_MODULES], cwd=NODE_MODULES)

    once(NODE_MODULES, digest(*manifests), build)


def go_compiler():
    if compiler := shutil.which("go"):
        return compiler
    once(CACHE / "go-compiler", "go-nocgo", lambda: conda(CACHE / "go-compiler", "go-nocgo"))
    return CACHE / "go-compiler" / "bin" / "go"


def go():
    """The programs that use franz-go. Go fetches the version of itself that `go.mod` asks for."""

    def build():
        # Optimization and debug information would take more time than the programs run.
        run([go_compiler(), "build", "-buildvcs=false", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w", "-o", GO_PROGRAMS, "./..."],
            cwd=GO_SOURCES, env=dict(os.environ, CGO_ENABLED="0", GOTOOLCHAIN="auto", GOGC="400"))

    once(GO_PROGRAMS, digest(*sorted(GO_SOURCES.rglob("*.*"))), build)


def unpack(directory: Path, *names: str) -> None:
    """Unpacks Debian's packages without installing them, which would start their services."""
    download = ["apt-get", "download", "-q", *names]
    try:
        run(download, cwd=directory)
    except Missing:
        run(["apt-get", "update", "-q"])
        run(download, cwd=directory)
    for archive in directory.glob("*.deb"):
        run(["dpkg-deb", "--extract", archive, directory])
        archive.unlink()


def prometheus():
    """Prometheus and promtool."""
    if not all(map(shutil.which, ("prometheus", "promtool"))):
        try:
            once(PROMETHEUS, "1", lambda: unpack(PROMETHEUS, "prometheus"))
        except Missing as error:
            raise Missing(f"prometheus is missing: install it (Debian: apt-get install prometheus); {error}") from error


def prometheus_command(name):
    """Returns the path of `prometheus` or `promtool`."""
    return shutil.which(name) or str(PROMETHEUS / "usr" / "bin" / name)


def helm():
    """Helm. Returns the path of the program."""
    directory, version = HELM.parent.parent, "kubernetes-helm=4.2.0"
    once(directory, version, lambda: conda(directory, version))
    return HELM


def seaweedfs():
    """An S3 server."""
    directory, version = WEED.parent.parent, "seaweedfs=4.18"
    once(directory, version, lambda: conda(directory, version))


def kubernetes():
    """The API server of Kubernetes with its database, and bubblewrap, which runs the containers of pods."""
    packages = ["kubernetes-server=1.34.3", "etcd", "bubblewrap"]
    once(KUBERNETES, " ".join(packages), lambda: conda(KUBERNETES, *packages))


def kubernetes_node() -> None:
    """The programs that the kubelet needs to run pods, and kubectl."""
    package("iptables", "iptables")
    packages = ["kubernetes-client=1.34.3", "coredns"]
    once(KUBERNETES_NODE, " ".join(packages), lambda: conda(KUBERNETES_NODE, *packages))
    once(CONTAINERD, "1", lambda: unpack(CONTAINERD, "containerd", "containernetworking-plugins"))


def debian() -> None:
    """A minimal system with systemd. It has the release of this machine, for whose C library the programs are built."""
    overlay()
    package("debootstrap", "debootstrap")
    suite = platform.freedesktop_os_release()["VERSION_CODENAME"]
    once(DEBIAN, suite, lambda: run(["unshare", "--mount", "debootstrap", "--variant=minbase",
                                     "--include=systemd-sysv,systemd-container,dbus", suite, DEBIAN]))


def custom_resources():
    """The definitions of the resources of cert-manager and the Prometheus Operator, from their Go modules."""
    modules = {"github.com/cert-manager/cert-manager@v1.21.3": "deploy/crds",
               "github.com/prometheus-operator/prometheus-operator@v0.92.1": "example/prometheus-operator-crd"}

    def build():
        cache = CUSTOM_RESOURCES / "modules"
        run([go_compiler(), "mod", "download", "-modcacherw", *modules], cwd=CUSTOM_RESOURCES,
            env=dict(os.environ, GOMODCACHE=str(cache), GOTOOLCHAIN="auto"))
        for module, folder in modules.items():
            shutil.copytree(cache / module / folder, CUSTOM_RESOURCES, dirs_exist_ok=True, copy_function=shutil.copyfile)
        shutil.rmtree(cache)

    once(CUSTOM_RESOURCES, " ".join(modules), build)


def compiler():
    """The build tools for librdkafka."""
    package("c++", "g++")
    package("make", "make")


def rdkafka():
    """The Rust application, which `tools/test` builds with the other programs."""
    if not RDKAFKA_BINARY.exists():
        run([ROOT / "tools" / "test", "--only", "programs"], timeout=3600)


def chromium():
    """Chromium, for the reports of millrace-bench."""
    if not shutil.which("chromium") and os.geteuid() != 0:
        raise Unsupported("chromium is missing, and its installation requires root (Debian: apt-get install chromium)")
    package("chromium", "chromium")


def loop():
    """File systems on loop devices."""
    package("mkfs.ext4", "e2fsprogs")
    package("mkfs.xfs", "xfsprogs")
    package("mkfs.btrfs", "btrfs-progs")
    package("losetup", "mount")
    if os.geteuid() != 0:
        raise Unsupported("mounting requires root")
    CACHE.mkdir(exist_ok=True)
    with tempfile.NamedTemporaryFile(dir=CACHE) as image:
        image.truncate(1 << 20)
        try:
            device = run(["losetup", "--find", "--show", image.name])
            run(["losetup", "--detach", device.strip()])
        except Missing as error:
            raise Unsupported(f"loop devices are unavailable: {error}") from error


def network():
    """Network namespaces."""
    package("ip", "iproute2")
    try:
        run(["unshare", "--net", "ip", "link", "add", "one", "type", "veth", "peer", "name", "other"])
    except Missing as error:
        raise Unsupported(f"network namespaces are unavailable: {error}") from error


def overlay():
    """An overlay of a Debian system, in which dpkg installs packages."""
    network()
    if not shutil.which("dpkg"):
        raise Unsupported("this is not a Debian system")
    try:
        with tempfile.TemporaryDirectory() as empty:
            run(["unshare", "--mount", "mount", "-t", "overlay", "overlay", "-o", "lowerdir=/etc:/usr", empty])
    except Missing as error:
        raise Unsupported(f"overlay file systems are unavailable: {error}") from error
    package("deb-systemd-invoke", "init-system-helpers")


def qemu() -> None:
    """Emulated machines, and the tools that assemble their systems from Debian's packages."""
    if "VERSION_CODENAME=bookworm" not in Path("/etc/os-release").read_text():
        raise Unsupported("the kernel 6.1 comes from the packages of Debian 12")
    for command, apt_name in {"qemu-system-x86_64": "qemu-system-x86", "qemu-system-aarch64": "qemu-system-arm", "depmod": "kmod",
                              "cpio": "cpio", "mkfs.xfs": "xfsprogs"}.items():
        package(command, apt_name)


def cgroup(controller):
    """Cgroups (version 1) with this controller."""
    if os.geteuid() != 0:
        raise Unsupported("cgroups require root")
    group = Path("/sys/fs/cgroup") / controller / f"millrace-provision-{os.getpid()}"
    try:
        group.mkdir()
        group.rmdir()
    except OSError as error:
        raise Unsupported(f"the cgroup v1 controller {controller} is unavailable: {error}") from error


def containers():
    """runc with a memory limit, tools that read images, and Podman's seccomp profile, on which Debian's skopeo depends."""
    if os.geteuid() != 0:
        raise Unsupported("runc requires root")
    for name in ("busybox", "runc", "skopeo", "umoci"):
        package(name, name)
    package("nc.openbsd", "netcat-openbsd")
    package("strip", "binutils")
    if not SECCOMP_PROFILE.exists():
        raise Missing(f"{SECCOMP_PROFILE} is missing: install it (Debian: apt-get install golang-github-containers-common)")
    if not Path("/sys/fs/cgroup/cgroup.controllers").exists():
        cgroup("memory")


PARTS = {"containers": containers, "helm": helm, "kubernetes": kubernetes, "overlay": overlay, "seaweedfs": seaweedfs,
         "freezer": lambda: cgroup("freezer"), "loop": loop, "network": network, "jars": jars, "venv": venv, "kcat": kcat,
         "kafkajs": kafkajs, "rdkafka": rdkafka, "chromium": chromium, "prometheus": prometheus, "applications": applications,
         "go": go, "qemu": qemu, "kerberos": kerberos, "memory": lambda: cgroup("memory"),
         "custom-resources": custom_resources, "openssl": lambda: package("openssl", "openssl"),
         "valgrind": lambda: package("valgrind", "valgrind"), "debian": debian, "kubernetes-node": kubernetes_node}


def provide(names, may_skip=False):
    """Installs the named dependencies. Returns the reasons for those that are missing, and for those that this machine does
    not support. With `may_skip`, the latter include system packages that only an administrator can install."""
    missing, unsupported = {}, {}
    for name in PARTS:
        if name not in names:
            continue
        began = time.monotonic()
        try:
            PARTS[name]()
            say(f"have {name} ({time.monotonic() - began:.1f} s)")
        except Unsupported as error:
            unsupported[name] = str(error)
            say(f"UNSUPPORTED {name}: {error}")
        except (Missing, OSError) as error:
            (unsupported if may_skip and isinstance(error, NeedsAdministrator) else missing)[name] = str(error)
            say(f"MISSING {name}: {error}")
    return missing, unsupported


if __name__ == "__main__":
    if sys.argv[1:2] == ["--for-the-gate"]:
        # `run.py` repeats what fails, and reports it. It also provides what only long checks need.
        provide(set(sys.argv[2:] or PARTS) - {"rdkafka", "go", "debian", "kubernetes-node", "qemu"})
    else:
        sys.exit(1 if any(provide(sys.argv[1:] or list(PARTS))) else 0)
