"""Operates a secured cluster with Helm while a client outside of Kubernetes produces."""

import os
import secrets
import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor

from control_plane import CHART, ControlPlane, Object, as_yaml
from harness.processes import program
from harness.waiting import until
from harness.web import Refused
from kubelet import HOSTNAME, Kubelet
from load import PARTITIONS, TOPIC, Load
from release import SMALL, Release, say

NAMESPACE = "kafka"
NAME = "shop-millrace"
FIRST = [0, 1, 2]
ORDERS = f'[topic]\nname = "{TOPIC}"\npartitions = {PARTITIONS}\n'
PAYMENTS = '[topic]\nname = "payments"\npartitions = 1\n'
SCHEMA = '[[schema]]\nsubject = "payments-value"\npath = "payment.avsc"\n'
# No record reaches it. It starts only if its node can read the secret.
CONNECTOR = """[connector]
name = "hook"
use = "http-sink"
[connector.config]
topics = "payments"
"http.api.url" = "http://127.0.0.1:1/payments"
"signing.secret" = "${file:/etc/millrace/secrets/hook/signing}"
[connector.grants]
network = ["127.0.0.1:1"]
"""


def first_values() -> Object:
    return {
        "image": {"tag": "before"},
        "tls": {"secret": "inside"},
        "login": ["password"],
        "users": {
            "shop": {"passwordSecret": {"name": "shop"}, "produce": [TOPIC], "consume": TOPIC, "groups": "shop"},
            "ann@example.com": {"passwordSecret": {"name": "ann", "key": "word"}, "admin": True},
        },
        "files": {"orders.toml": ORDERS, "hook.toml": CONNECTOR},
        "filesFrom": ["team"],
        "secrets": ["hook"],
        "external": {
            "type": "LoadBalancer",
            "host": "kafka-{index}.shop.example",
            "annotations": {HOSTNAME: "{host}"},
            "tlsSecret": "outside",
        },
        "bucket": {"url": "file:/bucket/shop", "keySecret": "bucket", "interval": "2s"},
        "volumes": [{"name": "shared", "persistentVolumeClaim": {"claimName": "shared"}}],
        "volumeMounts": [{"name": "shared", "mountPath": "/bucket"}],
        "node": {"config": dict(SMALL)},
    }


class Life(Release):
    def __init__(self, kubelet: Kubelet) -> None:
        super().__init__(kubelet, NAMESPACE, NAME)
        self.values = first_values()
        self.authority = str(self.plane.directory / "ca.crt")

    def command(self, *options: str) -> list[str]:
        return ["helm", "upgrade", "--install", "shop", CHART, "-n", NAMESPACE, "-f", "-", "--timeout=10m", *options]

    def upgrade(self, **changes: object) -> None:
        self.values |= changes
        self.plane.run(*self.command("--wait", "--wait-for-jobs"), text=as_yaml(self.values))

    def refused_upgrade(self, **changes: object) -> str:
        done = self.plane.attempt(*self.command("--wait"), text=as_yaml(self.values | changes))
        assert done.returncode != 0, done.stdout
        return done.stdout + done.stderr

    def openssl(self, line: str) -> None:
        self.plane.processes.run("openssl", ["openssl", *line.split()])

    def issue(self, secret: str, names: str) -> bytes:
        """Puts a new certificate into a Secret, as cert-manager does, and returns it."""
        self.openssl(
            f"req -x509 -newkey rsa:2048 -nodes -days 365 -subj /CN={secret} -CA ca.crt -CAkey ca.key -keyout tls.key "
            f"-out tls.crt -addext subjectAltName={names} -addext basicConstraints=CA:FALSE "
            "-addext extendedKeyUsage=serverAuth,clientAuth"
        )
        texts = {name: (self.plane.directory / name).read_text() for name in ("tls.crt", "tls.key", "ca.crt")}
        self.plane.put_secret(NAMESPACE, secret, texts)
        return ssl.PEM_cert_to_DER_cert(texts["tls.crt"])

    def issue_both(self) -> dict[tuple[str, int], bytes]:
        """Returns the certificates by the addresses at which they should be served."""
        domain = f"{NAME}-nodes.{NAMESPACE}.svc.cluster.local"
        inside = self.issue("inside", f"DNS:*.{domain},DNS:{NAME}.{NAMESPACE}.svc.cluster.local")
        outside = self.issue("outside", "DNS:*.shop.example")
        expected = {(f"{NAME}-{index}.{domain}", 9092): inside for index in FIRST}
        expected[f"{NAME}.{NAMESPACE}.svc.cluster.local", 8092] = inside
        return expected | {(f"kafka-{index}.shop.example", 9094): outside for index in FIRST}

    def served(self, address: tuple[str, int]) -> bytes | None:
        tls = ssl.create_default_context(cafile=self.authority)
        with tls.wrap_socket(socket.create_connection(address, 10), server_hostname=address[0]) as connection:
            return connection.getpeercert(binary_form=True)

    def prepare(self) -> Load:
        plane = self.plane
        plane.add_namespace(NAMESPACE)
        self.openssl("req -x509 -newkey rsa:2048 -nodes -days 365 -subj /CN=authority -keyout ca.key -out ca.crt")
        self.issue_both()
        password = secrets.token_hex(8) + " '\"{{ $(A) }}"
        plane.put_secret(NAMESPACE, f"{NAME}-token", {"token": secrets.token_hex(32)})
        plane.put_secret(NAMESPACE, "shop", {"password": password})
        plane.put_secret(NAMESPACE, "ann", {"word": "first\n"})
        plane.put_secret(NAMESPACE, "hook", {"signing": secrets.token_hex(16)})
        plane.put_secret(NAMESPACE, "bucket", {"key": secrets.token_hex(32)})
        team = {"payments.toml": PAYMENTS, "schema.toml": SCHEMA, "payment.avsc": '"string"'}
        plane.put(NAMESPACE, "configmaps", "team", team)
        spec = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
        claims = f"/api/v1/namespaces/{NAMESPACE}/persistentvolumeclaims"
        plane.request("POST", claims, {"metadata": {"name": "shared"}, "spec": spec})
        config = {
            "bootstrap.servers": ",".join(f"kafka-{index}.shop.example:9094" for index in FIRST),
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": self.authority,
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "shop",
            "sasl.password": password,
        }
        return Load(config)

    def install(self) -> None:
        self.upgrade()
        status = self.settle(FIRST, FIRST)
        assert sorted(node["rack"] for node in status["nodes"]) == ["a", "b", "c"], status["nodes"]
        assert not status["problems"], status["problems"]
        applied = self.job_log("apply")
        assert all(name in applied for name in (TOPIC, "payments-value", "hook", "ann@example.com")), applied
        say("installed with TLS, users, files and a bucket; each node has the zone of its machine as its rack")

    def upgrade_beside_a_failed_node(self) -> None:
        """Kubernetes deletes the last pod although the first is down. The last must wait."""
        first = self.pod(0)
        last = self.pod(2)
        first.is_held = True
        until("the loss of node 0", lambda: last.execute("cluster", "can-stop")[0] == 3, pause=1)
        self.check_eviction_is_refused()
        node = {"config": SMALL | {"log.retention.ms": 604_800_000, "log.cleaner.min.cleanable.ratio": 0.25}}
        with ThreadPoolExecutor() as pool:
            upgrade = pool.submit(self.upgrade, image={"tag": "new"}, node=node)
            until("the deletion of the last pod", lambda: last.deadline or upgrade.done())
            time.sleep(10)
            was_stopped = last.was_stopped
            first.is_held = False
            upgrade.result()
        assert not was_stopped, "two nodes were down at the same time"
        assert all(pod["spec"]["containers"][0]["image"].endswith(":new") for pod in self.pods())
        assert "no differences" in self.job_log("passwords")
        self.settle(FIRST, FIRST)
        say("upgraded; the first pod to be replaced has waited for a node that was down")

    def check_eviction_is_refused(self) -> None:
        budget = f"/apis/policy/v1/namespaces/{NAMESPACE}/poddisruptionbudgets/{NAME}"
        until("the budget", lambda: self.plane.request("GET", budget)["status"]["currentHealthy"] == 2)
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": f"{NAME}-1"}}
        try:
            self.plane.request("POST", f"/api/v1/namespaces/{NAMESPACE}/pods/{NAME}-1/eviction", eviction)
        except Refused as error:
            assert "disruption budget" in str(error), error
        else:
            raise AssertionError("a second pod was evicted")

    def renew_secrets(self) -> None:
        expected = self.issue_both()
        until("the new certificates", lambda: all(self.served(it) == expected[it] for it in expected), pause=1)
        self.plane.put_secret(NAMESPACE, "ann", {"word": "second"})
        self.upgrade(files=self.values["files"] | {"orders.toml": ORDERS + 'config."retention.ms" = 99000000\n'})
        changed = self.job_log("passwords")
        assert "ann@example.com" in changed and "shop" not in changed, changed
        assert "99000000" in self.job_log("apply")
        say("renewed the certificates, and changed a password and a topic")

    def remove_user(self) -> None:
        self.upgrade(users={"shop": self.values["users"]["shop"]})
        names = [user["name"] for user in self.millrace("user", "list")]
        assert names == ["shop"], names
        say("removed a user by leaving it out")

    def scale_down(self, *command: str) -> None:
        """Goes from five nodes to three with a command of Helm. No pod may be deleted before its node is empty."""
        leaving = [self.pod(3), self.pod(4)]
        with ThreadPoolExecutor() as pool:
            done = pool.submit(self.plane.run, *command, text=as_yaml(self.values))
            until("the deletion of a pod", lambda: any(pod.deadline for pod in leaving) or done.done())
            assert "all nodes except 0,1,2 can be stopped" in self.job_log("drain")
            done.result()
        for pod in leaving:
            assert not list(pod.source("data").glob(f"{TOPIC}-[0-9]")), f"{pod.name} was stopped with replicas"
        self.settle(FIRST, FIRST)

    def scale(self) -> None:
        self.upgrade(replicas=5)
        self.settle([*FIRST, 3, 4], FIRST)
        self.values["replicas"] = 3
        self.scale_down(*self.command("--wait"))
        say("scaled to five nodes, and back to three")
        self.kubectl("delete", "pvc", f"data-{NAME}-4")
        self.upgrade(replicas=5)
        self.settle([*FIRST, 3, 4], FIRST)
        self.values["replicas"] = 3
        self.scale_down("helm", "rollback", "shop", "-n", NAMESPACE, "--wait", "--timeout=10m")
        say("scaled to five again, with an old volume and a new one, and rolled back")
        refusal = self.refused_upgrade(replicas=2)
        assert "has 3 replicas, and only 2 brokers would be left" in refusal, refusal
        self.settle(FIRST, FIRST)
        say("two nodes are refused, and Helm shows why")

    def await_restore_point(self, marker: str) -> None:
        def newest() -> int:
            points = self.millrace("restore", "--list", "--config", f"/etc/millrace/config/{NAME}-0.toml")["points"]
            return int(max(it["number"] for it in points))

        before = newest()
        # An idle cluster makes no point.
        self.millrace("topic", "create", marker)
        until("a restore point", lambda: newest() > before, pause=1)

    def restore(self) -> None:
        # The first point may have begun before the last record.
        self.await_restore_point("first-marker")
        self.await_restore_point("second-marker")
        self.plane.run("helm", "uninstall", "shop", "-n", NAMESPACE, "--wait")
        until("the end of all pods", lambda: not self.pods())
        self.kubectl("delete", "pvc", "--selector=app.kubernetes.io/instance=shop")
        self.upgrade(offline={"command": ["restore", "--take-over"]})
        self.await_offline_command()
        self.upgrade(offline={})
        self.settle(FIRST, FIRST)


def run(plane: ControlPlane) -> None:
    with Kubelet(plane) as kubelet:
        binary = program("MILLRACE_BIN", "millrace")
        kubelet.runtime.add_image(binary, "before", "new")
        if before := os.environ.get("MILLRACE_BEFORE"):
            kubelet.runtime.add_image(before, "before")
        life = Life(kubelet)
        load = life.prepare()
        life.install()
        with load:
            life.upgrade_beside_a_failed_node()
            life.lose_volumes(0)
            until("a new pod", lambda: not life.pod(0).is_held)
            life.settle(FIRST, FIRST)
            say("replaced the volume of the first pod")
            pods = [life.pod(index) for index in FIRST]
            life.renew_secrets()
            life.remove_user()
            life.scale()
            assert all(pod.restarts == 0 and pod.deadline is None for pod in pods), "a node was restarted needlessly"
        say(f"all {load.verify()} records are there once; the slowest took {load.slowest_seconds:.1f} s")
        life.restore()
        say(f"deleted all volumes, and restored all {load.verify()} records from the bucket")
