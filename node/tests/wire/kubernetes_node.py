"""A Kubernetes of one node that runs real pods, with DNS and service addresses, and without a Docker engine or a registry.

It lives in namespaces and cgroups of its own, from which no route leads out. When the script ends, everything in them ends.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from ipaddress import ip_network
from pathlib import Path
from typing import Any

from basics import check, eventually

ROOT = Path(__file__).resolve().parents[3]
INSTALLED = (Path(os.environ["BAO"]).parents[2] if "BAO" in os.environ else ROOT / "target") / "databases"
_BINS = [INSTALLED / name for name in ("kubernetes/bin", "pods/bin", "helm/bin", "containerd/usr/bin")]
_CGROUPS = Path("/sys/fs/cgroup")
# These exist only inside.
STATE = Path("/run/kubernetes")
VOLUMES = Path("/var/lib/volumes")
_LOGS = Path("/var/log/kubernetes")
# With this word among the script's arguments, pods and services have no IPv4 addresses.
IS_IPV6 = "ipv6" in sys.argv
_PODS, _SERVICES = map(ip_network, ("fd00:244::/64", "fd00:96::/112") if IS_IPV6 else ("10.244.0.0/24", "10.96.0.0/16"))
_NODE = str(_PODS[1])
_API_SERVER = f"https://[{_NODE}]:6443" if IS_IPV6 else f"https://{_NODE}:6443"
_CONTAINERD = "/run/containerd/containerd.sock"
_PAUSE = "docker.io/library/pause:0"
# The kubelet would set these for the whole machine. It finds them as it wants them, in files that only it sees.
_SYSCTLS = {"vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10, "kernel/panic_on_oops": 1,
            "kernel/keys/root_maxkeys": 1_000_000, "kernel/keys/root_maxbytes": 25_000_000}
ENVIRONMENT = {"PATH": ":".join([*map(str, _BINS), "/usr/sbin:/usr/bin:/sbin:/bin"]), "HOME": str(STATE), "KUBECONFIG": str(STATE / "config")}


def attempt(*command: object, stdin: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(list(map(str, command)), input=stdin, env=ENVIRONMENT, capture_output=True, text=True, check=False, timeout=600)


def run(*command: object, stdin: str = "") -> str:
    done = attempt(*command, stdin=stdin)
    check(done.returncode == 0, f"{' '.join(map(str, command))}: {done.stdout}{done.stderr}")
    return done.stdout


def apply(*objects: dict[str, Any], namespace: str = "default") -> None:
    run("kubectl", "apply", "--validate=false", "-n", namespace, "-f-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


def _hierarchies() -> dict[str, str]:
    """The controllers of each hierarchy of version 1, and this process's cgroup in it."""
    rows = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    return {controllers: path for _, controllers, path in rows if controllers}


def _folder_of(controllers: str) -> Path:
    return _CGROUPS / controllers.removeprefix("name=")


def lack() -> str | None:
    """Why pods cannot run on this machine."""
    if os.geteuid() != 0:
        return "pods need root"
    if "memory" not in _hierarchies():
        return "this harness needs cgroups of version 1"
    missing = [name for name in ("kubelet", "runc", "helm", "containerd") if not any((folder / name).exists() for folder in _BINS)]
    return f"`make test-all` installs {', '.join(missing)} from conda-forge and Debian" if missing else None


def within_kubernetes(program: Path, work: Callable[[], None]) -> None:
    """Starts this script anew inside the namespaces, where it starts Kubernetes with the program's image and calls `work`."""
    if "PODS_FOLDER" in os.environ:
        _isolate()
        _start(Path(os.environ["PODS_FOLDER"]))
        work()
        return
    cgroups = [_folder_of(controllers) / path.lstrip("/") / f"conclave-pods-{os.getpid()}" for controllers, path in _hierarchies().items()]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory(prefix="conclave-pods-") as folder:
        subprocess.run([ROOT / "deploy/image/build", "--compression=1", program, f"{folder}/image.tar"], check=True)
        try:
            code = _run_inside(cgroups, folder)
        finally:
            eventually(lambda: all(map(_remove, cgroups)), f"the cgroups are removed: {cgroups}", 60)
    sys.exit(code)


def _run_inside(cgroups: list[Path], folder: str) -> int:
    for cgroup in cgroups:
        cgroup.mkdir()
        for name in ("cpuset.cpus", "cpuset.mems"):
            if (cgroup / name).exists():
                (cgroup / name).write_text((cgroup.parent / name).read_text())
        # On a busy machine, all of Kubernetes would otherwise get the time of one process, and the nodes would miss their heartbeats.
        if (cgroup / "cpu.shares").exists():
            (cgroup / "cpu.shares").write_text(str(10 * 1024))
    enter = "".join(f"echo $$ >{cgroup}/cgroup.procs; " for cgroup in cgroups)
    unshare = "unshare --mount --net --pid --uts --ipc --cgroup --fork --kill-child --mount-proc"
    command = ["sh", "-ec", f'{enter}exec setpriv --pdeathsig KILL {unshare} dumb-init "$@"', "sh", sys.executable, "-u", *sys.argv]
    with subprocess.Popen(command, env={**os.environ, "PODS_FOLDER": folder}, stdin=subprocess.DEVNULL) as inside:
        try:
            return inside.wait()
        finally:
            inside.kill()


def _remove(cgroup: Path) -> bool:
    try:
        for path, _, _ in os.walk(cgroup, topdown=False):
            os.rmdir(path)
    except OSError:
        return False
    return True


def _isolate() -> None:
    check(os.getppid() == 1 and len(json.loads(run("ip", "-json", "route"))) == 0, "this script has namespaces of its own")
    hierarchies = _hierarchies()
    for folder in ("/run", "/var/lib", "/var/log"):
        run("mount", "-t", "tmpfs", "-o", "mode=755", "none", folder)
    for path in (STATE / "etc", STATE / "work", STATE / "cni", VOLUMES, _LOGS):
        path.mkdir(parents=True)
    # The CSI provider has a folder in /etc.
    run("mount", "-t", "overlay", "-o", f"lowerdir=/etc,upperdir={STATE}/etc,workdir={STATE}/work", "none", "/etc")
    run("mount", "-t", "sysfs", "-o", "ro", "none", "/sys")
    run("mount", "-t", "tmpfs", "none", _CGROUPS)
    for controllers in hierarchies:
        _folder_of(controllers).mkdir()
        run("mount", "-t", "cgroup", "-o", f"none,{controllers}" if "=" in controllers else controllers, "none", _folder_of(controllers))
    for folder in ("vm", "kernel", "fs"):
        run("mount", "--bind", "-o", "ro", f"/proc/sys/{folder}", f"/proc/sys/{folder}")
    for name, value in _SYSCTLS.items():
        copy = STATE / name.replace("/", ".")
        copy.write_text(f"{value}\n")
        run("mount", "--bind", copy, f"/proc/sys/{name}")
    run("mount", "--make-rshared", "/")
    run("hostname", "node")
    address = f"{_NODE}/{_PODS.prefixlen} dev pods{' nodad' if IS_IPV6 else ''}"
    run("ip", "-batch", "-", stdin=f"link set lo up\nlink add pods address 02:00:00:00:00:01 type bridge\naddress add {address}\n"
                                   f"link set pods up\nroute add {_SERVICES} dev pods\n")


def _serve(name: str, *arguments: str) -> None:
    with open(_LOGS / name, "wb") as log:
        subprocess.Popen([name, *arguments], cwd=STATE, env=ENVIRONMENT, stdout=log, stderr=log)


def _write(name: str, content: object) -> str:
    (STATE / name).write_text(content if isinstance(content, str) else json.dumps(content))
    return str(STATE / name)


def _wait(what: str, log: str, *command: object) -> None:
    try:
        eventually(lambda: attempt(*command).returncode == 0, what, 240)
    except SystemExit:
        print((_LOGS / log).read_text()[-4000:])
        raise


def _start_control_plane() -> None:
    certificate, key = STATE / "api.pem", STATE / "api.key"
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", STATE / "ca.key", "-out", STATE / "ca.pem", "-subj", "/CN=authority")
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", key, "-out", certificate, "-subj", "/CN=kubernetes",
        "-CA", STATE / "ca.pem", "-CAkey", STATE / "ca.key", "-addext", "basicConstraints=CA:FALSE",
        "-addext", f"subjectAltName=IP:{_NODE},IP:{_SERVICES[1]},DNS:kubernetes.default.svc")
    config = _write("config", {
        "apiVersion": "v1", "kind": "Config", "current-context": "own", "users": [{"name": "own", "user": {"token": "admin-token"}}],
        "clusters": [{"name": "own", "cluster": {"server": _API_SERVER, "certificate-authority": f"{STATE}/ca.pem"}}],
        "contexts": [{"name": "own", "context": {"cluster": "own", "user": "own"}}]})
    os.chmod(config, 0o600)
    tokens = _write("tokens.csv", 'admin-token,admin,1,"system:masters"\n')
    _serve("etcd", "--data-dir=etcd", "--unsafe-no-fsync")
    _serve("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", f"--advertise-address={_NODE}", f"--tls-cert-file={certificate}",
           f"--tls-private-key-file={key}", "--service-account-issuer=https://kubernetes.default.svc", f"--service-account-key-file={key}",
           f"--service-account-signing-key-file={key}", f"--token-auth-file={tokens}", "--authorization-mode=RBAC",
           f"--service-cluster-ip-range={_SERVICES}", "--kubelet-preferred-address-types=InternalIP")
    _wait("the API server is ready", "kube-apiserver", "kubectl", "get", "--raw=/readyz")
    common = (f"--kubeconfig={config}", "--leader-elect=false", "--secure-port=0")
    _serve("kube-controller-manager", *common, f"--root-ca-file={STATE}/ca.pem", f"--service-account-private-key-file={key}",
           f"--flex-volume-plugin-dir={STATE}/flex", "--node-monitor-grace-period=10m")
    _serve("kube-scheduler", *common)


def _import_images(archive: Path) -> None:
    ctr = ("ctr", "--namespace=k8s.io", "images")
    _wait("containerd answers", "containerd", *ctr, "list")
    run(*ctr, "import", archive)
    # The same files, with another command, hold a pod's namespaces.
    folder = STATE / "pause"
    shutil.unpack_archive(archive, folder)
    manifest = json.loads((folder / "manifest.json").read_text())[0]
    config = json.loads((folder / manifest["Config"]).read_text())
    (folder / "pause.json").write_text(json.dumps({**config, "config": {"Entrypoint": ["/usr/bin/dumb-init", "/bin/sleep", "inf"]}}))
    (folder / "manifest.json").write_text(json.dumps([{**manifest, "Config": "pause.json", "RepoTags": [_PAUSE]}]))
    run("tar", "-cf", STATE / "pause.tar", "-C", folder, "manifest.json", "pause.json", "blobs")
    run(*ctr, "import", STATE / "pause.tar")
    # An upgrade needs another name, and the examples' applications need a shell.
    run(*ctr, "tag", *(f"docker.io/library/{name}" for name in (manifest["RepoTags"][0], "conclave:next", "debian:12-slim")))


def _start(folder: Path) -> None:
    _write("cni/pods.conflist", {"cniVersion": "1.0.0", "name": "pods", "plugins": [{
        "type": "bridge", "bridge": "pods", "isDefaultGateway": True, "hairpinMode": True, "ipam": {"type": "host-local", "subnet": str(_PODS)}}]})
    _serve("containerd", "--config", _write("containerd.toml", f"""version = 2
        disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "{_PAUSE}"
        disable_apparmor = true
        restrict_oom_score_adj = true
        cni = {{ bin_dir = "{INSTALLED}/pods/lib/cni", conf_dir = "{STATE}/cni" }}
        """))
    _start_control_plane()
    _import_images(folder / "image.tar")
    _serve("kubelet", f"--kubeconfig={STATE}/config", f"--node-ip={_NODE}", "--config", _write("kubelet.json", {
        "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "containerRuntimeEndpoint": f"unix://{_CONTAINERD}",
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}}, "authorization": {"mode": "AlwaysAllow"},
        "cgroupDriver": "cgroupfs", "oomScoreAdj": 0, "maxOpenFiles": 4096, "makeIPTablesUtilChains": False, "failSwapOn": False,
        "resolvConf": "", "clusterDNS": [_NODE], "clusterDomain": "cluster.local", "volumePluginDir": f"{STATE}/flex",
        "evictionHard": {"memory.available": "1Mi"}, "imageGCHighThresholdPercent": 100}))
    # With these zeros it leaves the machine's connection tracking alone.
    _serve("kube-proxy", f"--kubeconfig={STATE}/config", "--proxy-mode=nftables", f"--cluster-cidr={_PODS}", "--oom-score-adj=0",
           "--conntrack-max-per-core=0", "--conntrack-tcp-timeout-established=0", "--conntrack-tcp-timeout-close-wait=0")
    _serve("coredns", "-conf", _write("Corefile", f"""cluster.local {{
        bind {_NODE}
        kubernetes {{
            kubeconfig {STATE}/config own
        }}
    }}
    . {{
        bind {_NODE}
        template ANY ANY {{
            rcode NXDOMAIN
        }}
    }}
    """))
    _add_volumes()
    _wait("the node is ready", "kubelet", "kubectl", "wait", "--for=condition=Ready", "node/node")
    _wait("pods can be created", "kube-controller-manager", "kubectl", "get", "serviceaccount/default", "configmap/kube-root-ca.crt")
    _wait("services have addresses", "kube-proxy", "nft", "list", "map", "ip6" if IS_IPV6 else "ip", "kube-proxy", "service-ips")


def _add_volumes() -> None:
    names = [f"volume-{number}" for number in range(40)]
    for name in names:
        (VOLUMES / name).mkdir()
    here = {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}]}}
    apply(*({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": {
        "capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": str(VOLUMES / name)}, "nodeAffinity": here}} for name in names))
