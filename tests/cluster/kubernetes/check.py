"""The steps of the Kubernetes test; run.sh runs them inside the rig. Usage: check.py [STEP...]

The release is changed only with helm and kubectl. After each step the application must have seen no error, and every
acknowledged write must be readable.
"""

import base64
import json
import os
import secrets
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

HERE = Path(__file__).resolve().parent
PACKAGE = HERE.parents[2] / "tools/package"
CHART = PACKAGE / "helm/evenkeel"
WORK = Path(os.environ["EVENKEEL_WORK"])
IMAGE = "localhost/evenkeel"
SERVERS = "evenkeel/zone"
NODES = "app.kubernetes.io/component=node"
ROUTERS = "app.kubernetes.io/component=router"


def run(line, *words, stdin="", fails=False):
    """Returns a command's output, or its error message if it is expected to fail."""
    command = [*line.split(), *map(str, words)]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=960, check=False)
    assert (done.returncode != 0) == fails, f"{command}: status {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stderr if fails else done.stdout


def equal(found, expected):
    assert found == expected, f"expected {expected}, found {found}"


def contains(text, *parts):
    assert all(part in text for part in parts), f"expected {parts} in:\n{text}"


def eventually(check, seconds=180):
    deadline = time.monotonic() + seconds
    while True:
        try:
            return check()
        except AssertionError:
            if time.monotonic() > deadline:
                raise
            time.sleep(2)


def objects(kind, selector=""):
    items = json.loads(run(f"kubectl get {kind} -o json --selector={selector}"))["items"]
    return {item["metadata"]["name"]: item for item in items}


def create(kind, name, **spec):
    manifest = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec}
    run("kubectl create -f -", stdin=json.dumps(manifest))


def secret(name, key):
    return base64.b64decode(json.loads(run(f"kubectl get secret {name} -o json"))["data"][key]).decode()


def evenkeel(line):
    return run(f"kubectl exec deploy/db-console -- evenkeel {line}")


def app(pod, *words):
    return json.loads(run(f"kubectl exec {pod} -- python3 /app/app.py", *words))


def helm_install(flags=""):
    run(f"helm install db --timeout 5m {flags} --values", HERE / "values.yaml", CHART)


def helm_upgrade(values, timeout="15m", fails=False):
    return run(f"helm upgrade db --reset-then-reuse-values --timeout {timeout} --set {values}", CHART, fails=fails)


def nodes():
    return {node["name"]: node for node in json.loads(evenkeel("node list -o json")) if node["name"]}


def containers():
    """Changes when a server restarts."""
    return {pod["status"]["containerStatuses"][0]["containerID"] for pod in objects("pods", SERVERS).values()}


def images():
    templates = [one["spec"]["template"] for one in objects("statefulsets").values()]
    return {pod["spec"]["containers"][0]["image"] for pod in [*templates, *objects("pods", SERVERS).values()]}


def metrics(pod):
    headers = {"Authorization": "Bearer " + secret("db-keys", "admin-token")}
    request = urllib.request.Request(f"http://{pod['status']['podIP']}:9100/metrics", headers=headers)
    with urllib.request.urlopen(request, timeout=10) as response:
        return response.read().decode()


def check_io_uring(is_used):
    """The log line that the chart's notes point to agrees with the node's open files."""
    for pod in objects("pods", NODES):
        equal("io_uring" in run(f"kubectl exec {pod} -- find /proc/1/fd -ignore_readdir_race -printf %l"), is_used)
        equal("portable I/O" not in run(f"kubectl logs {pod}"), is_used)


def writes():
    return [json.loads(line) for line in run("kubectl logs writer").splitlines()]


def check_load(first):
    """Checks the whole history, and summarizes it from write `first` on."""
    eventually(lambda: evenkeel("status --check"))
    count = len(writes())
    eventually(lambda: equal(len(writes()) > count, True))
    log = writes()
    equal([line for line in log if "error" in line], [])
    equal({line["id"] for line in log} - set(app("writer", "scan")), set())
    retries, slowest = sum(line["retries"] for line in log[first:]), max(line["seconds"] for line in log[first:])
    return f"{len(log) - first} writes, {retries} retries, slowest put and get {slowest} s"


def prepare():
    """What a Kubernetes administrator provides: images, seccomp profiles and volumes."""
    for image in sorted(WORK.glob("images/*.tar")):
        run("ctr -n k8s.io images import", image)
    run(f"ctr -n k8s.io images tag --force {IMAGE}:old {IMAGE}:new")
    profile = json.loads((PACKAGE / "container/seccomp.json").read_text())
    Path("/var/lib/kubelet/seccomp/evenkeel.json").write_text(json.dumps(profile))
    profile["syscalls"] = [rule for rule in profile["syscalls"] if "io_uring_setup" not in rule["names"]]
    Path("/var/lib/kubelet/seccomp/no-io-uring.json").write_text(json.dumps(profile))
    size = {"storage": "1Gi"}
    anywhere = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}]}
    for number, mode in enumerate(["ReadWriteMany"] + ["ReadWriteOnce"] * 12):
        path = tempfile.mkdtemp(prefix="volume-", dir="/var/lib")
        run("mount -t tmpfs -o mode=755 tmpfs", path)
        Path(path, "lost+found").mkdir()
        spec = {"accessModes": [mode], "local": {"path": path}, "nodeAffinity": {"required": anywhere}}
        create("PersistentVolume", f"volume-{number}", capacity=size, **spec)
    create("PersistentVolumeClaim", "archive", accessModes=["ReadWriteMany"], resources={"requests": size})


def install():
    prepare()
    keys = [f"--from-literal=AWS_{name}={secrets.token_hex(16)}" for name in ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY")]
    run("kubectl create secret generic app-key", *keys)
    helm_install("--wait")
    run("helm test db")
    run("kubectl create configmap app --from-file", HERE / "app.py")
    run("kubectl create --validate=false -f", HERE / "clients.yaml")
    run("kubectl wait pod/writer pod/reader --for condition=Ready --timeout 2m")
    for name, pod in objects("pods", SERVERS).items():
        equal((name, pod["status"]["containerStatuses"][0]["restartCount"]), (name, 0))
        contains(metrics(pod), "evenkeel_ready 1")
    check_io_uring(False)


def options():
    """Options that the rig cannot run are rendered, and validated by the API server if it knows their kind."""
    render = "helm template other --skip-tests --set image=x --set"
    values = "zoneLabel=topology.kubernetes.io/zone,node.volumes.count=2,existingSecret=keys,tls.mode=existing"
    manifests = run(render, values + ",api.tls=false,archive.url=s3://b/p,archive.credentialsSecret=s3", CHART)
    run("kubectl create --dry-run=server --warnings-as-errors -f -", stdin=manifests)
    manifests = run(render, "monitoring.enabled=true,tls.mode=certManager,tls.issuerRef.name=ca", CHART)
    contains(manifests, "kind: ServiceMonitor", "alert: EvenkeelDown", "kind: Certificate")
    for value in ("node.perZone=0", "node.replicas=3", "zones={a,b}"):
        contains(run(render, value, CHART, fails=True), "schema")
    assert (CHART / "rules.yaml").read_text() == evenkeel("dashboard --rules"), "the chart's rules.yaml is outdated"


def workload_identity():
    equal(app("reader", "permissions"), ["ok", "AccessDeniedException", "AccessDeniedException"])

    def token(account, audience):
        return run(f"kubectl create token {account} --audience {audience}").strip()

    def encode(data):
        return base64.urlsafe_b64encode(data).decode().rstrip("=")

    header, payload, _ = token("reader", "evenkeel").split(".")

    def issued(seconds_ago):
        """Signed with the rig's key, because the API server issues no token for less than ten minutes."""
        at = int(time.time()) - seconds_ago
        claims = json.loads(base64.urlsafe_b64decode(payload + "==")) | {"iat": at, "nbf": at, "exp": at + 600}
        text = f"{header}.{encode(json.dumps(claims).encode())}"
        sign = ["openssl", "dgst", "-sha256", "-sign", "/run/rig/service-accounts.key"]
        return f"{text}.{encode(subprocess.check_output(sign, input=text.encode()))}"

    equal(app("reader", "assume", issued(0)), "ok")
    equal(app("reader", "assume", issued(3600)), "ExpiredTokenException")
    equal(app("reader", "assume", encode(b'{"alg":"none"}') + f".{payload}."), "InvalidIdentityToken")
    equal(app("reader", "assume", token("reader", "other")), "AccessDenied")
    equal(app("reader", "assume", token("default", "evenkeel")), "AccessDenied")
    session = app("reader", "session")
    equal(app("reader", "read_with", *session), "ok")
    evenkeel("role delete reader")
    eventually(lambda: equal(app("reader", "read_with", *session), "UnrecognizedClientException"), 15)


def rotate_certificates():
    """Nothing restarts. The next step shows that restarted servers are accepted with the new certificates."""
    before, old = containers(), secret("db-node-tls", "tls.key")
    helm_upgrade("tls.generation=2,tls.days=30")
    assert secret("db-node-tls", "tls.key") != old
    context = ssl.create_default_context(cadata=secret("db-ca", "tls.crt"))

    def reloaded():
        for pod in objects("pods", SERVERS).values():
            lines = [line for line in metrics(pod).splitlines() if "certificate_expires_seconds{" in line]
            equal({round(float(line.split()[-1]) / 86400) for line in lines if "ca.crt" not in line}, {30})

    eventually(reloaded)
    for pod in objects("pods", ROUTERS).values():
        with context.wrap_socket(socket.create_connection((pod["status"]["podIP"], 8000)), server_hostname="db") as tls:
            equal(tls.getpeercert(True), ssl.PEM_cert_to_DER_cert(secret("db-api-tls", "tls.crt")))
    equal(containers(), before)


def restart():
    before = containers()
    helm_upgrade(f"restart={secrets.token_hex(4)},node.seccompProfile=evenkeel.json,node.ioBackend=io_uring")
    equal(containers() & before, set())
    check_io_uring(True)


def evict():
    """As `kubectl drain` does it: as fast as the disruption budget allows, and faster than DNS follows."""

    def request(pod, fails=False):
        eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
        path = f"/api/v1/namespaces/default/pods/{pod}/eviction"
        return run(f"kubectl create -f - --raw {path}", stdin=eviction, fails=fails)

    request("db-node-a-0")
    contains(request("db-node-b-0", fails=True), "disruption budget")
    eventually(lambda: request("db-node-b-0"))
    eventually(lambda: request("db-node-c-0"))
    eventually(lambda: equal(objects("poddisruptionbudgets")["db-node"]["status"]["disruptionsAllowed"], 1))


def missing_image():
    before = containers(), images()
    contains(helm_upgrade(f"image={IMAGE}:missing", timeout="15s", fails=True), "pre-upgrade")
    equal((containers(), images()), before)


def automatic_rollback():
    helm_upgrade(f"image={IMAGE}:broken", fails=True)
    log = run("kubectl logs job/db-rollout")
    contains(log, "injected crash", f"db-node-a-0, zone a: {IMAGE}:old", f"were rolled back to {IMAGE}:old")
    assert "zone c" not in log, log
    equal(images(), {f"{IMAGE}:old"})


def upgrade():
    before = {name: one["data"] for name, one in objects("secrets", "!owner").items()}
    helm_upgrade(f"image={IMAGE}:new,node.seccompProfile=,rollout.parallel=1")
    equal(images(), {f"{IMAGE}:new"})
    assert {name: one["data"] for name, one in objects("secrets", "!owner").items()} == before, "a Secret changed"


def helm_rollback():
    history = json.loads(run("helm history db -o json"))
    good = [release["revision"] for release in history if release["status"] == "superseded"]
    run(f"helm rollback db {good[-1]} --timeout 15m")
    equal(images(), {f"{IMAGE}:old"})
    evenkeel("rollout --finish")


def lose_volume():
    before = nodes()["db-node-b-0"]["node"]
    run("kubectl delete pvc/data0-db-node-b-0 pod/db-node-b-0")
    eventually(lambda: equal(nodes()["db-node-b-0"]["node"] != before, True))
    eventually(lambda: equal([node["life"] for node in nodes().values()], ["up"] * 3))


def scale_out():
    before = containers()
    helm_upgrade("node.perZone=2")
    equal([node["life"] for node in nodes().values()], ["up"] * 6)
    assert before < containers(), "scaling restarted a server"
    # Without replicas on the new nodes, the next step would have nothing to drain.
    evenkeel(f"table create extra-{secrets.token_hex(4)} --partition-key id")
    eventually(lambda: equal([name for name, node in nodes().items() if node["copies"] == 0], []))


def scale_in():
    helm_upgrade("node.perZone=1")
    equal(sorted(nodes()), [f"db-node-{zone}-0" for zone in "abc"])
    eventually(lambda: equal((len(objects("pods", NODES)), len(objects("pvc", NODES))), (3, 3)))


def backup():
    equal(app("writer", "backup"), "AVAILABLE")


def reinstall():
    """Volumes and keys outlive the release. This is an outage, so the load stops first."""
    log = writes()
    run("kubectl delete pod writer")
    run("helm uninstall db --wait --cascade foreground")
    helm_install()
    equal({line["id"] for line in log} - set(eventually(lambda: app("reader", "scan"), 45)), set())


def uninstall():
    run("helm uninstall db --ignore-not-found")
    run("kubectl delete jobs,pods,pvc,pv,secrets,configmaps,serviceaccounts --all")
    for path in Path("/var/lib").glob("volume-*"):
        run("umount", path)
        path.rmdir()


STEPS = [
    install,
    options,
    workload_identity,
    rotate_certificates,
    restart,
    evict,
    missing_image,
    automatic_rollback,
    upgrade,
    helm_rollback,
    lose_volume,
    scale_out,
    scale_in,
    backup,
    reinstall,
    uninstall,
]


def main():
    for step in [globals()[name] for name in sys.argv[1:]] or STEPS:
        began = time.monotonic()
        try:
            first = 0 if step in (install, uninstall) else len(writes())
            step()
            load = "no load" if step in (reinstall, uninstall) else check_load(first)
        except Exception:
            print(f"FAILED {step.__name__}; later steps did not run", flush=True)
            print(run("kubectl get pods -o wide"))
            run("cp --recursive /var/log/pods", WORK / "logs")
            raise
        print(f"ok {step.__name__} ({time.monotonic() - began:.0f} s): {load}", flush=True)


if __name__ == "__main__":
    main()
