"""Checks of the rendered chart. They need only helm and kubectl on the PATH. Usage: rendering.py"""

import base64
import json
import re
import tempfile
from pathlib import Path

from common import CHART, Manifest, contains, equal, parse, released_chart, run

Release = dict[str, Manifest]


def render(chart: Path = CHART, **values: object) -> Release:
    """The objects by KIND/NAME, without the hashes in the names of hooks."""
    text = run("helm template db --set image=x --values -", chart, stdin=json.dumps(values))
    return {re.sub("-[0-9a-f]{8}$", "", f"{one['kind']}/{one['metadata']['name']}"): one for one in parse(text)}


def pods(release: Release) -> dict[str, Manifest]:
    """A pod template of each component."""
    templates = [one if one["kind"] == "Pod" else one.get("spec", {}).get("template") for one in release.values()]
    return {one["metadata"]["labels"]["app.kubernetes.io/component"]: one for one in templates if one}


def variables(pod: Manifest) -> dict[str, Manifest]:
    return {variable["name"]: variable for variable in pod["spec"]["containers"][0]["env"]}


def mounted_secrets(pod: Manifest) -> list[Manifest]:
    sources = [source for volume in pod["spec"]["volumes"] for source in volume.get("projected", {}).get("sources", [])]
    return [source["secret"] for source in sources if "secret" in source]


def secret_text(release: Release, name: str) -> str:
    return base64.b64decode(release[f"Secret/{name}"]["data"]["value"]).decode()


def file_text(release: Release, component: str, name: str) -> str:
    """A file that a pod gets from a Secret."""
    secrets = mounted_secrets(pods(release)[component])
    (secret,) = [one for one in secrets if one.get("items") == [{"key": "value", "path": name}]]
    return secret_text(release, secret["name"])


def setting(pod: Manifest, key: str) -> str | None:
    found = re.search(f"^{key} = (.*)", pod["metadata"]["annotations"]["evenkeel/config"], re.MULTILINE)
    return found[1] if found else None


def sizes_follow_the_cpus() -> None:
    for request, limit, cpus, workers in [
        (None, None, None, None),
        (None, 16, "16", '"auto"'),
        ("100m", "500m", "1", '"auto"'),
        (1, 1.5, "1", '"auto"'),
        (2, "8", "8", '"auto"'),
        ("500m", None, "1", None),
        (4, None, "4", None),
        ("6500m", None, "6", "6"),
        ("12.5", None, "12", "12"),
    ]:
        own = {"resources": {"requests": {"cpu": request}, "limits": {"cpu": limit}}}
        found = pods(render(node=own, router=own))
        variable = variables(found["node"]).get("EVENKEEL_CPUS", {}).get("value")
        sizes = variable, setting(found["node"], "shards"), setting(found["router"], "workers")
        equal((request, limit, *sizes), (request, limit, cpus, None, workers))
    found = pods(render(node={"resources": None}, router={"resources": None}))
    equal((variables(found["node"]).get("EVENKEEL_CPUS"), setting(found["router"], "workers")), (None, None))


def an_old_cluster_stops_both_jobs_before_they_change_anything() -> None:
    """The stub fails the check, and reports every other command that needs the cluster."""
    stub = """CLUSTER_ID=1; cat() { :; }
    evenkeel() {
        case $* in
            --version) ;;
            "rollout --check-versions") echo "too old" >&2; return 1 ;;
            *) echo "ran $*" >&2 ;;
        esac
    }
    """
    found = pods(render())
    for job in ("drain", "rollout"):
        script = found[job]["spec"]["containers"][0]["command"][2]
        with tempfile.TemporaryDirectory() as name:
            equal(run("sh -eu", stdin=f"cd {name}\n{stub}{script}", fails=True), "too old\n")


def the_shard_count_is_a_number_or_auto() -> None:
    for node, count in [({}, None), ({"shards": 3}, "3"), ({"shards": 3, "settings": {"node": {"shards": 5}}}, "5")]:
        equal(setting(pods(render(node=node))["node"], "shards"), count)
    for value in ("0", "many"):
        contains(run(f"helm template db --set image=x,node.shards={value}", CHART, fails=True), "schema")


def the_console_has_only_its_own_certificate() -> None:
    manager = {"mode": "certManager", "issuerRef": {"name": "ca"}}
    for tls, console, secrets, issued in [
        ({}, {}, ["db-console-tls"], ["Secret/db-console-tls"]),
        ({}, {"tableBrowser": True}, ["db-console-tls", "db-api-tls"], ["Secret/db-console-tls"]),
        (manager, {}, ["db-console-tls"], ["Certificate/db-console"]),
        (manager, {"existingSecret": "mine"}, ["mine"], []),
        ({"mode": "existing"}, {}, ["db-console-tls"], []),
        ({"mode": "existing"}, {"existingSecret": "mine"}, ["mine"], []),
    ]:
        release = render(tls=tls, console=console)
        first, *others = mounted_secrets(pods(release)["console"])
        equal([one["name"] for one in (first, *others)], secrets)
        equal({item["key"] for one in others for item in one["items"]} - {"ca.crt"}, set())
        equal([name for name in release if re.match("(Secret|Certificate)/db-console", name)], issued)


def plain_http_needs_a_choice() -> None:
    servers = ["canary", "node", "router"]
    for values, chosen, scheme in [
        ({}, [], "HTTPS"),
        ({"api": {"tls": False}}, ["router"], "HTTPS"),
        ({"adminPorts": {"tls": False}}, servers, None),
    ]:
        release = render(monitoring={"enabled": True}, **values)
        found = pods(release)
        equal(sorted(name for name, pod in found.items() if "EVENKEEL_ALLOW_PLAIN_HTTP" in variables(pod)), chosen)
        for pod in (found[name] for name in servers):
            probes = [probe for name, probe in pod["spec"]["containers"][0].items() if name.endswith("Probe")]
            equal([probe["httpGet"].get("scheme") for probe in probes], [scheme] * 3)
            equal('certificate = "tls.crt"' in pod["metadata"]["annotations"]["evenkeel/config"], bool(scheme))
        names = [one.get("tlsConfig", {}).get("serverName") for one in release["ServiceMonitor/db"]["spec"]["endpoints"]]
        equal(names, ["node.evenkeel", "router.evenkeel"] if scheme else [None])


def certificates_have_a_normalized_duration() -> None:
    release = render(tls={"mode": "certManager", "issuerRef": {"name": "ca"}})
    equal({one["spec"]["duration"] for one in release.values() if one["kind"] == "Certificate"}, {"17520h0m0s"})
    equal(release["Certificate/db-console"]["spec"]["dnsNames"], ["console.evenkeel"])


def only_users_of_the_archive_have_its_account() -> None:
    role = {"role": "archive"}
    values = {"archive": {"url": "s3://b/p"}, "admin": {"enabled": True}, "serviceAccountAnnotations": role}
    others = {"console": "db-console", "canary": "db-canary", "rollout": "db-rollout", "test": "db-rollout"}
    for job, more in [("restore", {"from": "a" * 32}), ("recover", {"claims": ["old"], "confirm": True})]:
        release = render(**values, **{job: more})
        accounts = {name: pod["spec"].get("serviceAccountName") for name, pod in pods(release).items()}
        # Without a cluster to look at, the drain Job has the namespace's default account.
        equal(accounts, dict.fromkeys(["node", "router", "admin", "bootstrap", job], "db") | others | {"drain": None})
        found = {name: one["metadata"].get("annotations") for name, one in release.items() if "Account/" in name}
        equal(found, {f"ServiceAccount/{name}": None for name in others.values()} | {"ServiceAccount/db": role})


def credentials_are_only_in_secrets() -> None:
    options = ["region=eu", 'service_account_key={"id": 1, "key": "sesame"}']
    webhook = "https://hooks.example.com/sesame"
    values = {
        "archive": {"url": "gs://b/p", "options": options},
        "admin": {"enabled": True},
        "logFormat": "json",
        "node": {"settings": {"archive": {"options": ["token=sesame"], "interval_seconds": 5}}},
        "canary": {"settings": {"alarms": {"webhook": webhook}, "canary": {"watch": ["http://ann:sesame@db:9100"]}}},
    }
    release = render(**values)
    equal([name for name, one in release.items() if "sesame" in json.dumps(one)], [])
    for component in ("node", "router"):
        text = file_text(release, component, f"{component}.toml")
        contains(text, 'log = "json"\n[', "options = " + json.dumps(options, separators=(",", ":")))
    for component in ("admin", "bootstrap"):
        contains(file_text(release, component, "archive.toml"), 'options = ["token=sesame"]')
    for component, name, text in [("node", "ARCHIVE__OPTIONS", "token=sesame"), ("canary", "ALARMS__WEBHOOK", webhook)]:
        reference = variables(pods(release)[component])[f"EVENKEEL__{name}"]["valueFrom"]["secretKeyRef"]
        equal(secret_text(release, reference["name"]), text)
    equal(variables(pods(release)["node"])["EVENKEEL__ARCHIVE__INTERVAL_SECONDS"]["value"], "5")

    before, after = pods(release), pods(render(**values | {"archive": {"url": "gs://b/p", "options": ["token=new"]}}))
    equal(sorted(name for name in before if before[name]["spec"] != after[name]["spec"]), ["node", "router"])


def a_setting_can_still_refer_to_a_variable() -> None:
    release = render(node={"settings": {"archive": {"options": ["region=eu", "token=$(TOKEN)"]}}})
    equal(variables(pods(release)["node"])["EVENKEEL__ARCHIVE__OPTIONS"]["value"], "region=eu,token=$(TOKEN)")


def users_and_roles_that_left_the_values_are_pruned() -> None:
    def commands(usage: str, **values: object) -> list[str]:
        """The user and role commands of the rollout Job, with an image whose help has this text."""
        script = pods(render(**values))["rollout"]["spec"]["containers"][0]["command"][2]
        stubs = f'cat() {{ :; }}; evenkeel() {{ case $* in *--help) echo {usage} ;; *) echo "$@" ;; esac; }}\n'
        with tempfile.TemporaryDirectory() as name:
            output = run("env --chdir", name, "CLUSTER_ID=1", "sh", "-eu", stdin=stubs + script)
        return [re.split(" --allow| --issuer", line)[0] for line in re.findall("^(?:user|role) .*", output, re.MULTILINE)]

    values = {
        "users": {"ann": {"secret": "key", "allow": "read"}},
        "roles": {"shop": {"subjects": ["api"], "issuer": "https://oidc.test"}},
    }
    owner = "--owner=helm/db"
    pruned = [f"user prune {owner} --keep ann", f"role prune {owner} --keep shop"]
    equal(commands("prune", **values), [*pruned, f"user apply ann {owner}", f"role put shop {owner}"])
    equal(commands("prune"), [f"user prune {owner}", f"role prune {owner}"])
    equal(commands("apply", **values), ["user apply ann", "role put shop"])
    equal(commands("prune", restore={"from": "a" * 32}, archive={"url": "s3://b/p"}), [])


def an_upgrade_cannot_remove_all_users_unconfirmed() -> None:
    """The stub stands for a release with the user ann, and reports the commands that would change something."""
    stub = """CLUSTER_ID=1; cat() { :; }
    evenkeel() {
        case $* in
            "user prune --help") echo --unless-all ;;
            "user prune"*"--keep ann"*--unless-all*) ;;
            "user prune"*--unless-all*) return 1 ;;
            "node drain"* | "rollout --kubernetes"* | "user prune"*) echo "ran $*" ;;
        esac
    }
    """
    user = {"secret": "key", "allow": "read"}
    cases: list[tuple[dict[str, object], bool]] = [
        ({}, True),
        ({"users": {"bob": user}}, True),
        ({"users": {"ann": user}}, False),
        ({"removeAllUsers": True}, False),
    ]
    for values, fails in cases:
        found = pods(render(CHART, **values))
        for job in ("drain", "rollout"):
            script = found[job]["spec"]["containers"][0]["command"][2]
            with tempfile.TemporaryDirectory() as name:
                output = run("sh -eu", stdin=f"cd {name}\nexec >&2\n{stub}{script}", fails=fails)
            equal((job, "removeAllUsers=true" in output, fails and "ran " in output), (job, fails, False))


def nodes_report_zones_that_are_only_names() -> None:
    cases: list[tuple[dict[str, object], bool]] = [
        ({}, True),
        ({"zoneLabel": "topology.kubernetes.io/zone"}, False),
        ({"acceptSharedZone": True}, False),
    ]
    for values, is_nominal in cases:
        equal("EVENKEEL_ZONE_IS_NOMINAL" in variables(pods(render(CHART, **values))["node"]), is_nominal)


def an_upgrade_cannot_drop_the_archive() -> None:
    """A copy of the chart gets the installed StatefulSet from a file, because `helm template` looks nothing up."""
    url = {"url": "s3://b/p"}
    with tempfile.TemporaryDirectory() as name:
        chart = Path(name, "chart")
        run("cp --recursive", CHART, chart)
        servers = chart / "templates/servers.yaml"
        lookup = re.compile(r'lookup "apps/v1" "StatefulSet" .* \$zone\)')
        servers.write_text(lookup.sub('$.Files.Get "installed.json" | fromJson', servers.read_text()))
        for installed, is_archived in [
            ({}, False),
            ({"archive": url}, True),
            ({"archive": url | {"options": ["region=eu"]}}, True),
            ({"node": {"settings": {"archive": url}}}, True),
        ]:
            (nodes, *_) = [one for key, one in render(**installed).items() if key.startswith("StatefulSet/db-node")]
            (chart / "installed.json").write_text(json.dumps(nodes))
            output = run("helm template db --set image=x", chart, fails=is_archived)
            equal("archive.disabled=true to end all backups\n" in output + "\n", is_archived)
            render(chart, archive={"disabled": True})
            render(chart, archive={"url": "s3://other/p"})
    both = "helm template db --set image=x,archive.url=s3://b/p,archive.disabled=true"
    contains(run(both, CHART, fails=True), "set either archive.url or archive.disabled")


def jobs_keep_the_archive_where_nothing_is_looked_up() -> None:
    for archive, is_checked in [({}, True), ({"url": "s3://b/p"}, False), ({"disabled": True}, False)]:
        for job in ("drain", "rollout"):
            script = pods(render(archive=archive))[job]["spec"]["containers"][0]["command"][2]
            checks = re.findall("^if evenkeel status --json .*?^fi$", script, re.MULTILINE | re.DOTALL)
            equal(len(checks), int(is_checked))
            for check in checks:
                for is_on in (True, False):
                    status = json.dumps({"archive": [{"on": is_on}]})
                    run("sh", stdin=f"evenkeel() {{ echo '{status}'; }}\n{check}", fails=is_on)


def the_released_defaults_give_the_released_configuration() -> None:
    """`helm upgrade --reuse-values` replaces the chart's defaults with those of the release."""
    with tempfile.TemporaryDirectory() as name:
        old, mixed = released_chart(Path(name)), Path(name, "mixed")
        run("cp --recursive", CHART, mixed)
        (mixed / "values.yaml").write_text(run("helm show values", old))
        before, after = pods(render(old)), pods(render(mixed))
    for component in ("node", "router", "canary"):
        equal(after[component]["metadata"], before[component]["metadata"])


CHECKS = [
    sizes_follow_the_cpus,
    an_old_cluster_stops_both_jobs_before_they_change_anything,
    the_shard_count_is_a_number_or_auto,
    the_console_has_only_its_own_certificate,
    plain_http_needs_a_choice,
    certificates_have_a_normalized_duration,
    only_users_of_the_archive_have_its_account,
    credentials_are_only_in_secrets,
    a_setting_can_still_refer_to_a_variable,
    users_and_roles_that_left_the_values_are_pruned,
    an_upgrade_cannot_remove_all_users_unconfirmed,
    nodes_report_zones_that_are_only_names,
    an_upgrade_cannot_drop_the_archive,
    jobs_keep_the_archive_where_nothing_is_looked_up,
    the_released_defaults_give_the_released_configuration,
]


def main() -> None:
    for check in CHECKS:
        try:
            check()
        except Exception:
            print(f"FAILED {check.__name__}; later checks did not run", flush=True)
            raise
        print(f"ok {check.__name__}", flush=True)


if __name__ == "__main__":
    main()
