"""Checks what the chart renders, without running a pod."""

import base64
import json
import tomllib

from control_plane import CHART, DEPLOY, ControlPlane, Object, as_list, as_yaml
from harness.waiting import until
from release import say

NAMESPACE = "kafka"
TEXT = 'it\'s "quoted", {{ .Release.Name }} $(HOME) \\n <b> & ü 🌊\n\ttab: # no comment\n---\n'
EVERYTHING: Object = {
    "image": {"digest": "sha256:" + "0" * 64, "pullSecrets": ["registry"]},
    "replicas": 6,
    "voters": 5,
    "nodeIds": [1, 1_000_000, 3],
    "storage": {"size": "1.5Ti", "className": "fast"},
    "node": {
        "console": {"audience": TEXT, "client-secret": "${env:CONSOLE}"},
        "plugins": {"clock": False, "threads": 2},
        "connectors": {"secrets": []},
        "security": {"admins": ["007"], "oidc": {"issuer": "https://id.example", "audience": "1.10"}},
        "schema-registry": [{"name": "old", "url": ["https://a.example"], "password": "${env:REGISTRY}"}],
        "config": {
            "log.retention.ms": 604_800_000,
            "log.retention.bytes": -1,
            "log.cleaner.min.cleanable.ratio": 0.25,
            "log.flush.interval.messages": "9223372036854775807",
            "sasl.jaas.config": 'PlainLoginModule required user_a="${env:A}";',
            "min.insync.replicas": None,
        },
    },
    "tls": {"issuerRef": {"kind": "ClusterIssuer", "name": "internal"}, "authoritySecret": "trust"},
    "login": ["password", "oidc"],
    "users": {
        "1.0": {"passwordSecret": {"name": "123"}, "quota": {"produce-rate": "1MiB", "mutation-rate": 10}},
        'CN=a b/"c"': {"consume": "*", "deny": [{"operation": "read", "topic": "audit"}]},
    },
    "files": {"1.toml": TEXT, "true": "", "b.avsc": "  indented\r\n"},
    "filesFrom": ["a.b", "123"],
    "secrets": ["a.b", "123"],
    "bucket": {"url": "s3://b/p", "keySecret": "key", "credentialsSecret": "aws", "workload-identity": True},
    "external": {
        "type": "LoadBalancer",
        "host": "kafka-{index}.example.com",
        "sourceRanges": ["10.0.0.0/8"],
        "trafficPolicy": "Local",
        "annotations": {"name": "{host}", "text": TEXT},
    },
    "spread": {"machines": "preferred", "zones": "required"},
    "networkPolicy": {"clients": [{"namespaceSelector": {"matchLabels": {"team": "shop"}}}]},
    "monitoring": {
        "labels": {"release": "prometheus"},
        "podMonitor": {"enabled": True, "userSecret": "prometheus", "namespace": "123"},
        "alerts": {"enabled": True},
        "dashboard": {"enabled": True},
    },
    "jobs": {"schedule": "*/10 * * * *", "env": [{"name": "A", "value": "1"}], "podLabels": {"a": "true"}},
    "serviceAccount": {"annotations": {"role": TEXT}, "mountToken": True},
    "listenAddress": "::",
    "env": [{"name": "TEXT", "value": TEXT}],
    "envFrom": [{"secretRef": {"name": "more"}}],
    "volumes": [{"name": "more", "emptyDir": {}}],
    "volumeMounts": [{"name": "more", "mountPath": "/more"}],
    "podLabels": {"a": "1.0"},
    "podAnnotations": {"text": TEXT},
    "nodeSelector": {"disk": "ssd"},
    "tolerations": [{"key": "kafka", "operator": "Exists"}],
    "priorityClassName": "high",
}
TRUSTED: Object = {"node": {"security": {"trusted-network": True}}}
ACCEPTED: list[tuple[str, Object]] = [
    ("millrace", {}),
    (
        "123",
        {"replicas": 1, "rackFrom": "", "stopWaitSeconds": 0, "spread": {"machines": "ignored", "zones": "ignored"}},
    ),
    ("true", {"replicas": 2, "serviceAccount": {"create": False}, "node": None, "login": None, "users": None}),
    ("a" * 53, EVERYTHING),
    ("a.b", TRUSTED | {"external": {"type": "NodePort", "host": "10.0.0.1"}, "tls": {"issuerRef": {"name": "a"}}}),
    ("gateway", TRUSTED | {"external": {"type": "ClusterIP", "hosts": ["a", "b", "fd00::1"]}}),
    (
        "by-certificate",
        {"tls": {"secret": "a"}, "login": ["certificate"], "monitoring": {"podMonitor": {"enabled": True}}},
    ),
    ("without-tls", {"login": ["password"], "clusterSecret": "nodes", "jobs": {"allowRemoval": True}}),
    ("restore", EVERYTHING | {"offline": {"command": ["restore", "--take-over"]}}),
]
REFUSED: list[tuple[Object, str]] = [
    ({"replica": 3}, "replica"),
    ({"replicas": 0}, "/replicas"),
    ({"voters": 2}, "/voters"),
    ({"image": {"tag": 1.1}}, "/image/tag"),
    ({"files": {"topics/a.toml": ""}}, "topics/a.toml"),
    ({"users": {"a": {"password": "clear"}}}, "password"),
    ({"users": {"a": {"passwordSecret": {"name": "a"}}}}, "add password to login"),
    ({"login": ["certificate"]}, "need TLS"),
    ({"node": {"node-id": 1}}, "node.node-id: the chart sets this"),
    ({"node": {"cluster": {"seeds": ["a:1"]}}}, "node.cluster.seeds: the chart sets this"),
    ({"node": {"config": {"log.retention.bytes": 2**53 + 1}}}, "write it in quotes"),
    ({"node": {"config": {"ssl.key.password": "clear"}}}, "would be in a ConfigMap"),
    ({"node": {"config": {"ssl.key.password": 123456}}}, "would be in a ConfigMap"),
    ({"node": {"config": {"sasl.jaas.config": 'M required user_a="${env:A}" user_b="b";'}}}, "would be in a ConfigMap"),
    ({"node": {"read-replica": [{"key": "clear"}]}}, "would be in a ConfigMap"),
    ({"bucket": {"url": "s3://a", "keySecret": "a", "secret-access-key": "clear"}}, "would be in a ConfigMap"),
    ({"bucket": {"url": "s3://a", "keySecret": "a", "proxy": "http://a:clear@b"}}, "would be in a ConfigMap"),
    ({"bucket": {"url": "s3://a"}}, "bucket.keySecret"),
    ({"bucket": {"region": "a"}}, "bucket.url is missing"),
    ({"external": {"type": "NodePort", "host": "a"}}, "everybody who reaches the listener"),
    ({"login": ["password"], "external": {"type": "NodePort", "host": "a"}}, "set both tls and login"),
    ({"tls": {"secret": "a"}, "external": {"type": "NodePort", "host": "a"}}, "set both tls and login"),
    ({"clusterSecret": "a"}, "only with login and without tls"),
    (TRUSTED | {"external": {"type": "LoadBalancer", "host": "a"}}, "the same address"),
    (TRUSTED | {"external": {"type": "LoadBalancer", "hosts": ["a", "b"]}}, "one for each of the 3 pods"),
    ({"podLabels": {"app.kubernetes.io/name": "a"}}, "selects its pods"),
]
FOREIGN_KINDS = {
    "Certificate": "cert-manager.io",
    "PodMonitor": "monitoring.coreos.com",
    "PrometheusRule": "monitoring.coreos.com",
}


def add_foreign_kinds(plane: ControlPlane) -> None:
    """Defines the kinds of cert-manager and of the Prometheus Operator, without their schemas."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind, group in FOREIGN_KINDS.items():
        plural = f"{kind.lower()}s"
        spec = {
            "group": group,
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        }
        definition = {"metadata": {"name": f"{plural}.{group}"}, "spec": spec}
        plane.request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    plane.run("kubectl", "wait", "--for=condition=Established", "--all", "customresourcedefinitions")


def named(rendered: list[Object], kind: str, ending: str = "") -> Object:
    [found] = [it for it in rendered if it["kind"] == kind and it["metadata"]["name"].endswith(ending)]
    return found


def check_accepted(plane: ControlPlane, release: str, values: Object) -> None:
    """The objects are really created, because only then do the controllers make pods, which are checked once more."""
    plane.run("helm", "lint", "--strict", CHART, "-f", "-", text=as_yaml(values))
    rendered = plane.render(release, NAMESPACE, values)
    assert rendered == plane.render(release, NAMESPACE, values, "--is-upgrade"), "two renderings differ"
    apply = ["kubectl", "apply", "--server-side", "--validate=strict", "--warnings-as-errors", "-f", "-"]
    plane.run(*apply, text=as_list(rendered))
    expected = named(rendered, "StatefulSet")["spec"]["replicas"] + sum(it["kind"] == "Job" for it in rendered)
    pods = f"/api/v1/namespaces/{NAMESPACE}/pods?labelSelector=app.kubernetes.io/instance={release}"
    until(f"the pods of {release}", lambda: len(plane.items(pods)) == expected, pause=0.5, patience=60)


def check_texts(plane: ControlPlane) -> None:
    rendered = plane.render("millrace", NAMESPACE, EVERYTHING)
    node = tomllib.loads(named(rendered, "ConfigMap", "-config")["data"]["millrace-3.toml"])
    assert node["node-id"] == 1_000_001 and len(node["cluster"]["seeds"]) == 5, node
    for table in ("console", "plugins", "connectors", "schema-registry"):
        assert node[table] == EVERYTHING["node"][table], node[table]
    for key, value in EVERYTHING["node"]["config"].items():
        # Their texts differ if an integer has become a float.
        assert repr(node["config"].get(key)) == repr(value), key
    files = {name: base64.b64decode(text).decode() for name, text in named(rendered, "Secret")["data"].items()}
    assert EVERYTHING["files"].items() <= files.items(), files
    users = [tomllib.loads(text) for name, text in files.items() if name.startswith("user-")]
    assert [it["user"]["name"] for it in users] == list(EVERYTHING["users"]) and users[1]["deny"], users
    assert named(rendered, "Service", "-2-external")["metadata"]["annotations"] == {
        "name": "kafka-2.example.com",
        "text": TEXT,
    }
    assert named(rendered, "StatefulSet")["spec"]["template"]["metadata"]["annotations"]["text"] == TEXT
    assert "{{ $labels.instance }}" in json.dumps(named(rendered, "PrometheusRule")["spec"]["groups"])
    dashboard = named(rendered, "ConfigMap", "-dashboard")["data"]["millrace.json"]
    assert dashboard == (DEPLOY / "grafana/millrace.json").read_text()


def check_pods(plane: ControlPlane) -> None:
    def stateful_set(values: Object, *options: str, release: str = "millrace") -> Object:
        return named(plane.render(release, NAMESPACE, values, *options), "StatefulSet")

    template = stateful_set({})["spec"]["template"]
    assert stateful_set({"replicas": 7, "files": {"a.toml": ""}})["spec"]["template"] == template, "needless restarts"
    assert stateful_set({"node": {"plugins": {"threads": 1}}})["spec"]["template"] != template, "no restart"
    on_openshift = stateful_set({}, "--api-versions=security.openshift.io/v1")["spec"]["template"]["spec"]
    assert not {"fsGroup", "runAsUser", "runAsGroup"} & set(on_openshift["securityContext"])
    releases = ["a" * 52 + "b", "a" * 52 + "c", "a.b", "a-b"]
    assert len({stateful_set({}, release=it)["metadata"]["name"] for it in releases}) == len(releases)


def check_differences(plane: ControlPlane) -> None:
    """Argo CD runs the hooks only if another object has changed."""

    def compared(secret: str, files: list[str]) -> str:
        values = {"login": ["password"], "users": {"a": {"passwordSecret": {"name": secret}}}, "filesFrom": files}
        rendered = plane.render("millrace", NAMESPACE, values)
        return json.dumps([it for it in rendered if "helm.sh/hook" not in it["metadata"].get("annotations", {})])

    assert len({compared("a", []), compared("b", []), compared("a", ["team"])}) == 3, "a change would not be applied"


def check_safe_defaults(plane: ControlPlane) -> None:
    def render(values: Object) -> list[Object]:
        return plane.render("millrace", NAMESPACE, values)

    def container(workload: Object) -> Object:
        first: Object = workload["spec"]["template"]["spec"]["containers"][0]
        return first

    rules = named(render({}), "NetworkPolicy")["spec"]["ingress"]
    assert all([list(peer) for peer in rule["from"]] == [["podSelector"]] for rule in rules), rules
    node_file = named(render({"login": ["password"]}), "ConfigMap", "-config")["data"]["millrace-0.toml"]
    assert tomllib.loads(node_file)["security"]["cluster-secret-file"] == "/etc/millrace/token/token"

    files: Object = {"files": {"a.toml": ""}, "filesFrom": ["team"]}
    node = container(named(render(files), "StatefulSet"))
    [reserving] = [variable["value"] for variable in node["env"] if variable["name"] == "MILLRACE_RESERVE_TOPICS"]
    assert reserving.split(",") == [mount["mountPath"] for mount in node["volumeMounts"] if "files" in mount["name"]]
    paths = ["/values", "/configmaps/team"]
    prune = ["user", "prune", "--set=helm-chart"]
    for values, step, arguments in [
        (files, "-apply", ["apply", *paths]),
        (files | {"jobs": {"allowRemoval": True}}, "-apply", ["apply", "--allow-removal", *paths]),
        (files, "-prune", [*prune, *paths]),
        ({}, "-prune", prune),
    ]:
        assert container(named(render(values), "Job", step))["args"] == arguments

    rendered = render({"login": ["password"], "users": {"a": {"passwordSecret": {"name": "a"}}}})
    hooks = [named(rendered, "Job", step)["metadata"]["annotations"] for step in ("-prune", "-passwords", "-apply")]
    weights = [int(hook["helm.sh/hook-weight"]) for hook in hooks]
    assert weights == sorted(weights), "a failed apply would keep a user whose file is gone"


def run(plane: ControlPlane) -> None:
    plane.add_namespace(NAMESPACE)
    add_foreign_kinds(plane)
    plane.run("kubectl", "create", "priorityclass", "high", "--value=1")
    for release, values in ACCEPTED:
        check_accepted(plane, release, values)
    say(f"helm lint passes, and the API server accepts the objects and the pods of {len(ACCEPTED)} sets of values")
    for values, reason in REFUSED:
        done = plane.attempt("helm", "template", "millrace", CHART, "-f", "-", text=as_yaml(values))
        assert done.returncode != 0 and reason in done.stderr, f"{values}: {done.stderr}"
    say(f"{len(REFUSED)} wrong sets of values are refused with their reasons")
    check_texts(plane)
    check_pods(plane)
    check_differences(plane)
    say("texts and numbers arrive unchanged, and only a changed node file restarts the pods")
    check_safe_defaults(plane)
    say("by default, only the namespace is admitted, topics wait for their files, and users go with theirs")
