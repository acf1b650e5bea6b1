"""The steps of the Kubernetes test; run.sh runs them inside the rig. Usage: check.py [STEP...]

The release is changed only with helm and kubectl. After each step the application must have seen no error, and every
acknowledged write must be readable.
"""

import base64
import json
import os
import re
import secrets
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

from common import (
    CHART,
    HERE,
    PACKAGE,
    ROOT,
    contains,
    equal,
    parse,
    released_chart,
    run,
)

WORK = Path(os.environ["EVENKEEL_WORK"])
# The operator's working directory.
DESK = Path.home() / "desk"
IMAGE = "localhost/evenkeel"
SERVERS = "evenkeel/zone"
NODES = "app.kubernetes.io/component=node"
ROUTERS = "app.kubernetes.io/component=router"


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
    items = json.loads(run(f"kubectl get {kind} -o json", f"--selector={selector}"))["items"]
    return {item["metadata"]["name"]: item for item in items}


def create(kind, name, **spec):
    manifest = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec}
    run("kubectl create -f -", stdin=json.dumps(manifest))


def secret(name, key):
    return base64.b64decode(json.loads(run(f"kubectl get secret {name} -o json"))["data"][key]).decode()


def evenkeel(line):
    """Runs a command that only monitors."""
    return run(f"kubectl exec deploy/db-console -- evenkeel {line}")


def as_admin(line: str) -> str:
    return run(f"kubectl exec deploy/db-admin -- evenkeel {line}")


def app(pod, *words):
    return json.loads(run(f"kubectl exec {pod} -- python3 /app/app.py", *words))


def blocks(page, heading, language):
    section = re.split(r"\n##+ ", (ROOT / "docs" / page).read_text().split(f"# {heading}\n")[1])[0]
    found = re.findall(f"```{language}\n(.*?)```", section, re.DOTALL)
    assert found, f"no {language} under {heading}"
    return "".join(found)


def manual(heading):
    """Runs the commands under a heading of the manual, unchanged."""
    return run("env --chdir", DESK, "bash", "-euo", "pipefail", "-c", blocks("kubernetes.md", heading, "sh"))


def helm_install(flags="", chart=CHART):
    run(f"helm install db --timeout 5m {flags} --values", HERE / "values.yaml", chart)


def render(values):
    return run(f"helm template db --set {values} --values", DESK / "values.yaml", CHART)


def wait_until_healthy(resource):
    """By Argo CD's rules, under which an OnDelete set may have outdated pods."""
    name = f"{resource['kind']}/{resource['metadata']['name']}"

    def check():
        found = json.loads(run(f"kubectl get {name} -o json"))
        status = found["status"]
        if found["kind"] != "Job":
            equal(status.get("observedGeneration"), found["metadata"]["generation"])
            equal((name, status.get("readyReplicas", 0)), (name, found["spec"]["replicas"]))
        elif status.get("failed", 0) > found["spec"]["backoffLimit"]:
            raise RuntimeError(f"{name} failed:\n" + run(f"kubectl logs {name}"))
        else:
            equal((name, status.get("succeeded")), (name, 1))

    if resource["kind"] in ("Job", "StatefulSet", "Deployment"):
        eventually(check, 900)


def argo_sync(values, is_stuck=False):
    """Argo CD's documented order: each phase replaces its hooks, applies, and waits until all of it is healthy."""
    phases = {"PreSync": [], "Sync": [], "PostSync": []}
    for resource in parse(render(values)):
        annotations = resource["metadata"].get("annotations") or {}
        hook = annotations.get("argocd.argoproj.io/hook")
        if hook or "helm.sh/hook" not in annotations:
            phases[hook or "Sync"].append((resource, hook))
    for phase, resources in phases.items():
        for resource, hook in resources:
            if hook:
                run("kubectl delete --ignore-not-found -f -", stdin=json.dumps(resource))
        run("kubectl apply -f -", stdin="".join(json.dumps(resource) for resource, _ in resources))
        if is_stuck and phase == "Sync":
            return
        for resource, _ in resources:
            wait_until_healthy(resource)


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
    scheme = pod["spec"]["containers"][0]["livenessProbe"]["httpGet"]["scheme"].lower()
    request = urllib.request.Request(f"{scheme}://{pod['status']['podIP']}:9100/metrics", headers=headers)
    context = ssl.create_default_context(cadata=secret("db-node-tls", "ca.crt"))
    # The certificate names the pod's role, not its address.
    context.check_hostname = False
    with urllib.request.urlopen(request, timeout=10, context=context) as response:
        return response.read().decode()


def check_io_uring(is_used):
    """The log line that the chart's notes point to agrees with the node's open files."""
    for pod in objects("pods", NODES):
        equal("io_uring" in run(f"kubectl exec {pod} -- find /proc/1/fd -ignore_readdir_race -printf %l"), is_used)
        equal("portable I/O" not in run(f"kubectl logs {pod}"), is_used)


def shard_counts() -> list[int]:
    return [node["shards"] for _, node in sorted(nodes().items())]


def check_console() -> None:
    """Every panel has data, and the console may read neither items nor users."""
    run("kubectl rollout status deploy/db-console --timeout 3m")
    shell = "kubectl exec deploy/db-console -- bash -c"
    fetch = r"exec 3<>/dev/tcp/127.0.0.1/8080; printf 'GET %s HTTP/1.1\r\nHost: localhost\r\n\r\n' $0 >&3; cat <&3"

    def check() -> None:
        panels = "cluster versions tables live/tables live?minutes=1 slowest availability?hours=1"
        for panel in [*panels.split(), "heat?table=orders", "copies?table=orders"]:
            response = run(shell, fetch, f"/data/{panel}")
            assert response.startswith("HTTP/1.1 200") and "access denied" not in response, f"{panel}: {response}"

    eventually(check)
    for line in ["scan orders", "user list"]:
        contains(run(shell, f"evenkeel {line}", fails=True), "access denied for console")


def check_separation() -> None:
    """Only the users of the archive have its account, and only Secrets have its options."""
    equal(objects("serviceaccounts")["db"]["metadata"]["annotations"]["role"], "archive")
    pods = objects("pods", "app.kubernetes.io/component in (node,router,admin,canary,console,drain,rollout)").values()
    users = [pod for pod in pods if pod["spec"]["serviceAccountName"] == "db"]
    equal({pod["metadata"]["labels"]["app.kubernetes.io/component"] for pod in users}, {"node", "router", "admin"})
    assert "sesame" not in run("kubectl get pods,statefulsets,deployments,jobs,configmaps -o json")
    contains(run("kubectl exec db-node-a-0 -- evenkeel config show --show-secrets /etc/evenkeel/node.toml"), "sesame")
    contains(as_admin("archive list"), "orders")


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
    DESK.mkdir()
    (DESK / "tools").symlink_to(ROOT / "tools")
    keys = [f"--from-literal=AWS_{name}={secrets.token_hex(16)}" for name in ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY")]
    run("kubectl create secret generic app-key", *keys)
    local = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "local"}}
    local |= {"provisioner": "kubernetes.io/no-provisioner", "allowVolumeExpansion": True}
    run("kubectl apply -f -", stdin=json.dumps(local))
    size = {"storage": "200Gi"}
    anywhere = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}]}
    for number, mode in enumerate(["ReadWriteMany"] + ["ReadWriteOnce"] * 24):
        path = tempfile.mkdtemp(prefix="volume-", dir="/var/lib")
        run("mount -t tmpfs -o mode=755 tmpfs", path)
        Path(path, "lost+found").mkdir()
        spec = {"accessModes": [mode], "local": {"path": path}, "nodeAffinity": {"required": anywhere}}
        spec["storageClassName"] = "local" if number else ""
        create("PersistentVolume", f"volume-{number}", capacity=size, **spec)
    create("PersistentVolumeClaim", "archive", accessModes=["ReadWriteMany"], resources={"requests": size})


def start_load():
    run("kubectl create configmap app --from-file", HERE / "app.py")
    run("kubectl create --validate=false -f", HERE / "clients.yaml")
    run("kubectl wait pod/writer pod/reader --for condition=Ready --timeout 2m")


def install():
    prepare()
    helm_install("--wait --set logFormat=json,console.tableBrowser=true,podLabels.team=shop")
    run("helm test db")
    equal(list(objects("pods", "team!=shop")), [])
    equal(list(objects("deployments")), ["db-console"])
    start_load()
    for name, pod in objects("pods", SERVERS).items():
        equal((name, pod["status"]["containerStatuses"][0]["restartCount"]), (name, 0))
        contains(metrics(pod), "evenkeel_ready 1")
        json.loads(run(f"kubectl logs {name}").splitlines()[0])
    check_io_uring(False)
    equal(shard_counts(), [1] * 3)
    check_console()


def options():
    """Options that the rig cannot run are rendered, and validated by the API server if it knows their kind."""
    template = "helm template other --skip-tests --set image=x --set"
    values = "zoneLabel=topology.kubernetes.io/zone,node.volumes.count=2,existingSecret=keys,tls.mode=existing"
    manifests = run(template, values + ",api.tls=false,archive.url=s3://b/p,archive.credentialsSecret=s3", CHART)
    run("kubectl create --dry-run=server --warnings-as-errors -f -", stdin=manifests)
    manifests = run(template, "monitoring.enabled=true,tls.mode=certManager,tls.issuerRef.name=ca", CHART)
    contains(manifests, "kind: ServiceMonitor", "alert: EvenkeelDown", "kind: Certificate", '"default/other"')
    manifests = run(template, "api.issuerRef.name=acme,api.publicCa=true,api.url=https://db.example.com", CHART)
    equal(re.findall("dnsNames: (.*)", manifests), ['["db.example.com"]'])
    assert "api-ca.crt" not in manifests
    required = "requiredDuringSchedulingIgnoredDuringExecution"
    values = "platformAssignsUser=true,admin.enabled=true,api.ingress.host=db.example.com,api.ingress.tlsSecret=tls"
    values += ",api.type=LoadBalancer,api.loadBalancerSourceRanges={10.0.0.0/8},zoneLabel=zone"
    for number, key in enumerate(["ssd", "nvme"]):
        term = f"node.affinity.nodeAffinity.{required}.nodeSelectorTerms[{number}].matchExpressions[0]"
        values += f",{term}.key={key},{term}.operator=Exists"
    manifests = run(template, values, CHART)
    run("kubectl create --dry-run=server --warnings-as-errors -f -", stdin=manifests)
    contains(manifests, "kind: Ingress", "10.0.0.0/8")
    equal(re.findall(r"\b(runAsUser|runAsGroup|fsGroup)\b", manifests), [])
    node = next(one for one in parse(manifests) if one["metadata"]["name"] == "other-node-c")
    terms = node["spec"]["template"]["spec"]["affinity"]["nodeAffinity"][required]["nodeSelectorTerms"]
    equal([[one["key"] for one in term["matchExpressions"]] for term in terms], [["ssd", "zone"], ["nvme", "zone"]])
    equal({one["metadata"]["namespace"] for one in parse(run(template, values, "--namespace=shop", CHART))}, {"shop"})
    contains(run(template, "recover.claims={data0-other-node-a-0}", CHART, fails=True), "node.volumes.name")
    for value in ("node.perZone=0", "node.replicas=3", "zones={a,b}", "node.volumes.size=200GB"):
        contains(run(template, value, CHART, fails=True), "schema")
    assert (CHART / "rules.yaml").read_text() == evenkeel("dashboard --rules"), "the chart's rules.yaml is outdated"


def rollout_permissions():
    can = "kubectl auth can-i --as system:serviceaccount:default:db-rollout"
    run(f"{can} delete pvc/data0-db-node-a-1")
    for request in ("delete pvc/data0-db-node-a-0", "patch pvc/archive", "delete pod/writer", "patch sts/other-node-a"):
        run(f"{can} {request}", fails=True)


def admin():
    before = containers()
    contains(manual("Operate"), "orders")
    equal(containers(), before)


def sdks():
    """The manual's pod, with only its image replaced."""
    run("ctr -n k8s.io images tag --force localhost/client:latest localhost/client:1")
    pod = blocks("users.md", "A pod with a role", "yaml").replace("registry.example.com/app", "localhost/client")
    run("kubectl apply -f -", stdin=pod)
    run("kubectl wait pod/api --for condition=Ready --timeout 2m")
    run("bash -c", 'tar -cC "$0" . | kubectl exec -i api -- tar -xC /tmp --one-top-level=sdk', WORK / "sdk")
    for program in ("python3 identity.py", "node/bin/node identity.mjs", "./identity"):
        equal(run(f"kubectl exec api -- env --chdir /tmp/sdk {program} orders").strip(), "ok")
    run("kubectl delete pod api --now")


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
    as_admin("role delete reader")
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


def forgotten_values():
    """With other zones, every node would leave. With another id, none would start again."""
    contains(helm_upgrade("clusterId=" + "a" * 32, timeout="2m", fails=True), "pre-upgrade")
    contains(run("kubectl logs job/db-drain"), "check that clusterId")
    contains(helm_upgrade("zones={x,y,z}", timeout="2m", fails=True), "pre-upgrade")
    contains(run("kubectl logs job/db-drain"), "--force")
    contains(run(f"helm upgrade db --set image={IMAGE}:new", CHART, fails=True), "--reset-then-reuse-values")
    contains(helm_upgrade("archive.url=", fails=True), "archive.disabled=true")
    equal([node["life"] for node in nodes().values()], ["up"] * 3)


def automatic_rollback():
    """The previous pods also get their previous options back."""
    helm_upgrade(f"image={IMAGE}:broken,archive.options={{secret_access_key=wrong}}", fails=True)
    contains(run("kubectl exec db-node-a-0 -- cat /etc/evenkeel/node.toml"), "sesame")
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
    as_admin("rollout --finish")


def wipe(targets):
    """Waits by UID, because kubectl's own wait can hang on a replacement with the same name."""

    def uids(what):
        return {item["metadata"]["uid"] for item in json.loads(run(f"kubectl get {what} -o json"))["items"]}

    old = uids(targets)
    run(f"kubectl delete --wait=false {targets}")
    eventually(lambda: equal(old & uids("pvc,pods"), set()))


def lose_volume():
    before = nodes()["db-node-b-0"]["node"]
    wipe("pvc/data0-db-node-b-0 pod/db-node-b-0")
    eventually(lambda: equal(nodes()["db-node-b-0"]["node"] != before, True))
    eventually(lambda: equal([node["life"] for node in nodes().values()], ["up"] * 3))


def scale_out():
    before = containers()
    helm_upgrade("node.perZone=2")
    equal([node["life"] for node in nodes().values()], ["up"] * 6)
    assert before < containers(), "scaling restarted a server"
    # Without replicas on the new nodes, the next step would have nothing to drain.
    as_admin(f"table create extra-{secrets.token_hex(4)} --partition-key id")
    eventually(lambda: equal([name for name, node in nodes().items() if node["copies"] == 0], []))


def scale_in():
    helm_upgrade("node.perZone=1")
    equal(sorted(nodes()), [f"db-node-{zone}-0" for zone in "abc"])
    eventually(lambda: equal((len(objects("pods", NODES)), len(objects("pvc", NODES))), (3, 3)))


def claim_sizes():
    return {claim["spec"]["resources"]["requests"]["storage"] for claim in objects("pvc", NODES).values()}


def grow_volumes():
    """Checks the requests only: the rig has no storage driver."""
    before = containers()
    manual("Grow the volumes")
    equal(claim_sizes(), {"200Gi"})
    helm_upgrade("node.volumes.size=1Gi")
    equal((claim_sizes(), containers()), ({"200Gi"}, before))


def backup():
    equal(app("writer", "backup"), "AVAILABLE")


def reinstall():
    """Volumes and keys outlive the release. This is an outage, so the load stops first."""
    log = writes()
    run("kubectl delete pod writer")
    run("helm uninstall db --wait --cascade foreground")
    helm_install("--set admin.enabled=true")
    equal({line["id"] for line in log} - set(eventually(lambda: app("reader", "scan"), 45)), set())


def check_recovery(items):
    """Applications have their old CA and credentials. The user of `admin` is not among the chart's values."""
    eventually(lambda: evenkeel("status --check"))
    equal(sorted(eventually(lambda: app("reader", "scan"), 45)), sorted(items))
    contains(as_admin("user list -o json"), '"ann"')
    equal([name for name in objects("jobs") if name.startswith(("db-restore", "db-recover"))], [])
    run("helm test db")


def lose_all_volumes():
    items = app("reader", "scan")
    manual("Disaster recovery")
    wipe(f"pvc,pods --selector {NODES}")
    # A sync would run this Job, which must not form an empty cluster on the lost one's archive.
    job = "--selector app.kubernetes.io/component=bootstrap"
    run(f"kubectl delete jobs --cascade=foreground {job}")
    run(f"kubectl apply {job} -f -", stdin=render("restart=0"))
    eventually(lambda: contains(run(f"kubectl logs --tail=-1 {job}"), "it is not formed again"))
    run(f"kubectl delete jobs {job}")
    run("kubectl delete secret db-keys db-ca")
    manual("All volumes are lost")
    check_recovery(items)


def lose_quorum():
    items = app("reader", "scan")
    wipe(f"pvc,pods --selector {NODES},{SERVERS}!=a")
    contains(helm_upgrade("restart=0", fails=True), "pre-upgrade")
    manual("The quorum is lost")
    check_recovery(items)


def install_release() -> None:
    """The chart and the image of 0.5.0, with two shards per node where one would be derived."""
    prepare()
    values = f"image={IMAGE}:released,serviceAccountAnnotations.role=archive,admin.enabled=true"
    helm_install(f"--set {values},console.tableBrowser=true,node.shards=2", released_chart(DESK))
    start_load()
    equal(shard_counts(), [2] * 3)


def automatic_rollback_to_release() -> None:
    helm_upgrade(f"image={IMAGE}:broken", fails=True)
    contains(run("kubectl logs job/db-rollout"), "injected crash", f"were rolled back to {IMAGE}:released")
    equal((images(), shard_counts()), ({f"{IMAGE}:released"}, [2] * 3))
    check_console()


def upgrade_release() -> None:
    account = objects("serviceaccounts")["db"]["metadata"]["uid"]
    helm_upgrade(f"image={IMAGE}:new")
    contains(run("kubectl logs job/db-drain"), "can be upgraded node by node")
    equal((images(), shard_counts()), ({f"{IMAGE}:new"}, [2] * 3))
    equal(objects("serviceaccounts")["db"]["metadata"]["uid"], account)
    check_console()
    eventually(check_separation)
    backup()


def helm_rollback_to_release() -> None:
    run("helm rollback db 1 --timeout 15m")
    equal((images(), shard_counts()), ({f"{IMAGE}:released"}, [2] * 3))
    check_console()


def upgrade_chart_then_image() -> None:
    """--reuse-values also hides the defaults of values that the released chart lacked."""
    for flags in ["", f"--set image={IMAGE}:new"]:
        run(f"helm upgrade db --reuse-values --timeout 15m {flags}", CHART)
        equal(shard_counts(), [2] * 3)
        check_console()
    eventually(check_separation)


def roll_back_raised_shards() -> None:
    """The first zone has added a shard when the second one fails. Its restored template still says two."""
    as_admin("rollout --finish")
    helm_upgrade(f"image={IMAGE}:broken,node.shards=3", fails=True)
    contains(run("kubectl logs job/db-rollout"), f"were rolled back to {IMAGE}:new")
    equal((images(), shard_counts()), ({f"{IMAGE}:new"}, [3, 2, 2]))


def derive_shards() -> None:
    """Without a CPU limit, only the request keeps an empty node from using the whole machine."""
    # With reused values, Helm would replace the null with the chart's default.
    values = f"image={IMAGE}:new,node.resources.limits.cpu=null,adminPorts.tls=true"
    run(f"helm upgrade db --timeout 15m --set {values} --values", HERE / "values.yaml", CHART)
    equal(objects("pods")["db-node-b-0"]["spec"]["containers"][0]["resources"]["limits"], {"memory": "2Gi"})
    lose_volume()
    equal(shard_counts(), [3, 1, 2])


def prepare_gitops():
    """Secrets from outside the release, and a UID like those of OpenShift."""
    prepare()
    manual("Argo CD and `helm template`")
    values = (HERE / "values.yaml").read_text() + "existingSecret: db-keys\n"
    values += "podSecurityContext: {runAsUser: 1000650000, runAsGroup: 0, fsGroup: 1000650000}\n"
    (DESK / "values.yaml").write_text(values + "tls: {mode: existing}\n")
    run("kubectl create -f -", stdin=render("tls.mode=selfSigned --show-only templates/secrets.yaml"))


def argo_install():
    """The first sync lacks a certificate, as before cert-manager has run, and is repeated."""
    prepare_gitops()
    certificate = run("kubectl get secret db-admin-tls -o json")
    run("kubectl delete secret db-admin-tls")
    argo_sync("restart=0", is_stuck=True)
    run("kubectl delete jobs --all --cascade=foreground")
    run("kubectl create -f -", stdin=certificate)
    argo_sync("restart=0")
    start_load()
    check_console()


def argo_upgrade():
    values = f"image={IMAGE}:new,node.volumes.initialSize=1Gi,node.volumes.size=2Gi"
    argo_sync(values)
    check_console()
    equal(images(), {f"{IMAGE}:new"})
    before = containers()
    argo_sync(values)
    equal((containers(), claim_sizes()), (before, {"2Gi"}))


def kubectl_apply(values):
    manifests = render(f"{values} --skip-tests")
    run("kubectl apply -f -", stdin=manifests)
    for resource in parse(manifests):
        wait_until_healthy(resource)


def kubectl_install():
    prepare_gitops()
    kubectl_apply(f"image={IMAGE}:new")
    start_load()


def kubectl_upgrade():
    kubectl_apply(f"image={IMAGE}:new,node.perZone=2")
    equal(len(nodes()), 6)
    manual("Apply with kubectl")
    equal((images(), len(nodes()), len(objects("pvc", NODES))), ({f"{IMAGE}:old"}, 3, 3))


def uninstall():
    run("helm uninstall db --ignore-not-found")
    run("rm -rf", DESK)
    run("kubectl delete statefulsets,deployments,pdb,services --selector app.kubernetes.io/instance=db")
    run("kubectl delete roles,rolebindings,jobs,pods,pvc,pv,secrets,configmaps,serviceaccounts --all")
    for path in Path("/var/lib").glob("volume-*"):
        run("umount", path)
        path.rmdir()


STEPS = [
    install,
    options,
    rollout_permissions,
    admin,
    sdks,
    workload_identity,
    rotate_certificates,
    restart,
    evict,
    missing_image,
    forgotten_values,
    automatic_rollback,
    upgrade,
    helm_rollback,
    lose_volume,
    scale_out,
    scale_in,
    grow_volumes,
    backup,
    reinstall,
    lose_all_volumes,
    lose_quorum,
    uninstall,
    install_release,
    automatic_rollback_to_release,
    upgrade_release,
    helm_rollback_to_release,
    upgrade_chart_then_image,
    roll_back_raised_shards,
    derive_shards,
    uninstall,
    argo_install,
    argo_upgrade,
    uninstall,
    kubectl_install,
    kubectl_upgrade,
    uninstall,
]


def main():
    for step in [globals()[name] for name in sys.argv[1:]] or STEPS:
        began = time.monotonic()
        try:
            first = len(writes()) if step != uninstall and "writer" in objects("pods") else 0
            step()
            load = "no load" if step in (reinstall, lose_all_volumes, lose_quorum, uninstall) else check_load(first)
        except Exception:
            print(f"FAILED {step.__name__}; later steps did not run", flush=True)
            print(run("kubectl get pods -o wide"))
            run("cp --recursive /var/log/pods", WORK / "logs")
            raise
        print(f"ok {step.__name__} ({time.monotonic() - began:.0f} s): {load}", flush=True)


if __name__ == "__main__":
    main()
