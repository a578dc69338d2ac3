"""The life of a Helm release with TLS only, the default user off and a backup in S3, while a client
writes. `run` starts this in namespaces of its own."""

import base64
import json
import os
import random
import secrets
import socket
import ssl
import subprocess
import sys
import threading
import time
import urllib.request
from pathlib import Path

from control_plane import ControlPlane, wait_until
from kubelet import GATEWAY, Kubelet

CHART = Path(__file__).resolve().parents[2] / "server/packaging/helm"
STATEFUL_SET = "/apis/apps/v1/namespaces/default/statefulsets/shop"
S3_ENDPOINT = f"http://{GATEWAY}:9000"
BACKUP = f"s3://bucket/shop?endpoint={S3_ENDPOINT}"
S3_KEYS = {"AWS_ACCESS_KEY_ID": "made-up", "AWS_SECRET_ACCESS_KEY": "made-up"}
VALUES = {
    "image": {"repository": "bailiwick"},
    "auth": {"user": "admin"},
    "tls": {"secretName": "shop-tls"},
    "clientView": "standalone",
    "serviceAccount": {"create": True},
    "metrics": {"port": 8080},
    "envFrom": [{"secretRef": {"name": "shop-s3"}}],
    "settings": {"backup-to": BACKUP},
}


class Release:
    def __init__(self, directory):
        self.directory, self.password = directory, secrets.token_hex(16)
        self.api = ControlPlane(directory, GATEWAY)
        self.kubelet = Kubelet(self.api, directory)
        files = directory / "certificates"
        run("bailiwick", "init", "shop", "--nodes", "shop.default.svc", "--out", files)
        self.ca = files / "ca.crt"
        self.cluster_secret = secrets.token_hex(32)
        tls = {"tls.crt": "node-1/node.crt", "tls.key": "node-1/node.key", "ca.crt": "ca.crt"}
        for name, data in {
            "shop": {"password": self.password, "cluster-secret": self.cluster_secret},
            "shop-s3": S3_KEYS,
            "shop-tls": {key: (files / path).read_text() for key, path in tls.items()},
        }.items():
            self.api.request("POST", "secrets", {"metadata": {"name": name}, "stringData": data})
        (directory / "values.json").write_text(json.dumps(VALUES))

    def helm(self, *words, check=True):
        return run("helm", "--kubeconfig", self.api.kubeconfig, *words, check=check)

    def upgrade(self, replicas, *values, check=True):
        values = [f"replicas={replicas}", "groups[0].name=root", f"groups[0].members={replicas or 3}", *values]
        return self.helm("upgrade", "shop", CHART, "--reuse-values", "--set", ",".join(values), check=check)

    def change_secret(self, key, text):
        self.api.request("PATCH", "secrets/shop", {"stringData": {key: text}})

    def restart_pods(self):
        annotations = {"kubectl.kubernetes.io/restartedAt": str(time.time())}
        self.api.request("PATCH", STATEFUL_SET, {"spec": {"template": {"metadata": {"annotations": annotations}}}})

    def nodes(self):
        return [pod for pod in self.api.list("pods") if pod["metadata"]["labels"]["app.kubernetes.io/name"] == "bailiwick"]

    def await_healthy(self, count):
        def is_rolled_out():
            stateful_set = self.api.request("GET", STATEFUL_SET)
            status = stateful_set["status"]
            counts = [status.get(name) for name in ("replicas", "readyReplicas", "updatedReplicas")]
            return status.get("observedGeneration") == stateful_set["metadata"]["generation"] and counts == [count] * 3

        def is_healthy():
            status = self.status()
            return status and not status["problems"] and len(status["nodes"]) == len(status["groups"][0]["members"]) == count

        wait_until(f"{count} pods are ready", is_rolled_out)
        wait_until(f"{count} nodes are healthy", is_healthy)

    def status(self):
        for address in self.kubelet.ready_addresses()[:1]:
            url = f"rediss://admin:{self.password}@{address}"
            flags = ["-u", url, "--cacert", self.ca, "--sni", "shop.default.svc", "--json"]
            return json.loads(run("bailiwick", "status", *flags, check=False).stdout or "null")
        return None

    def connect(self, user="admin", password=None):
        """Returns a function that sends a command to a ready pod, and returns the reply's first line."""
        plain = socket.create_connection((random.choice(self.kubelet.ready_addresses()), 6379), timeout=30)
        context = ssl.create_default_context(cafile=self.ca)
        stream = context.wrap_socket(plain, server_hostname="shop.default.svc").makefile("rw", newline="\r\n")

        def call(line):
            stream.write(f"{line}\n")
            stream.flush()
            return stream.readline().strip()

        if (reply := call(f"AUTH {user} {password or self.password}")) != "+OK":
            raise ConnectionError(reply)
        return call


class Writer(threading.Thread):
    def __init__(self, release):
        super().__init__(daemon=True)
        self.release, self.acknowledged, self.attempts = release, [], 0
        self.is_done = threading.Event()

    def run(self):
        while not self.is_done.wait(0.2):
            try:
                call = self.release.connect()
                while not self.is_done.wait(0.05):
                    self.attempts += 1
                    if call(f"SET key:{self.attempts} value") != "+OK":
                        break
                    self.acknowledged.append(f"key:{self.attempts}")
            except (OSError, IndexError):
                pass  # Its pod has stopped, or none is ready.

    def check(self, step):
        count = len(self.acknowledged)
        wait_until("writes go on", lambda: len(self.acknowledged) > count)
        keys, call = list(self.acknowledged), self.release.connect()
        for start in range(0, len(keys), 1000):
            chunk = keys[start:start + 1000]
            assert call(f"EXISTS {' '.join(chunk)}") == f":{len(chunk)}", f"{step}: a write is lost"
        print(f"{step}: all {len(keys)} acknowledged writes are there, of {self.attempts} attempts", flush=True)


def run(*words, check=True):
    result = subprocess.run(words, capture_output=True, text=True, env=os.environ | S3_KEYS, check=False)
    assert not check or result.returncode == 0, f"{words}:\n{result.stdout}{result.stderr}"
    return result


def start_s3(python, directory):
    with open(directory / "s3.log", "w") as log:
        words = [python, "-m", "moto.server", "-H", GATEWAY, "-p", "9000"]
        subprocess.Popen(words, env=os.environ | {"MOTO_SERVICE": "s3"}, stdout=log, stderr=log)

    def create_bucket():
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            return opener.open(urllib.request.Request(f"{S3_ENDPOINT}/bucket", method="PUT"))
        except OSError:
            return None

    wait_until("the S3 server runs", create_bucket)


def check_access(release):
    with socket.create_connection((release.kubelet.ready_addresses()[0], 6379)) as plain:
        plain.sendall(b"PING\r\n")
        assert b"TLS" in plain.recv(200)
    try:
        release.connect("default")
    except ConnectionError as error:
        assert "WRONGPASS" in str(error)
    else:
        raise AssertionError("the default user is on")
    # Only the hook's pod is new, so only it gets the wrong password.
    release.change_secret("password", "wrong")
    assert release.upgrade(3, check=False).returncode != 0, "the hook has passed without authenticating"
    release.change_secret("password", release.password)


def change_password(release):
    # From this change on, the nodes share their users.
    assert release.connect()("ACL SETUSER app on >made-up ~app:* +@read") == "+OK"
    old, new = release.password, secrets.token_hex(16)
    for keys in ({"password": new, "old-password": old}, {"old-password": None}):
        data = {key: text and base64.b64encode(text.encode()).decode() for key, text in keys.items()}
        release.api.request("PATCH", "secrets/shop", {"data": data})
        release.restart_pods()
        release.await_healthy(3)
        release.password = new
    try:
        release.connect(password=old)
    except ConnectionError as error:
        assert "WRONGPASS" in str(error)
    else:
        raise AssertionError("the old password still works")


def main(directory, s3_python):
    start_s3(s3_python, directory)
    release = Release(directory)
    release.helm("install", "shop", CHART, "--values", directory / "values.json")
    release.await_healthy(3)
    writer = Writer(release)
    writer.start()
    check_access(release)
    writer.check("install")

    for count in (5, 3):
        release.upgrade(count)
        release.await_healthy(count)
        writer.check(f"{count} pods")

    old, new = release.cluster_secret, secrets.token_hex(32)
    for text in (f"{old}\naccept {new}", f"{new}\naccept {old}", new):
        release.change_secret("cluster-secret", text)
        release.restart_pods()
        release.await_healthy(3)
    writer.check("a new secret")

    change_password(release)
    writer.check("a new password")

    uid = release.api.request("DELETE", "persistentvolumeclaims/data-shop-0")["metadata"]["uid"]
    release.api.request("DELETE", "pods/shop-0")

    def has_new_volume():
        claim = release.api.request("GET", "persistentvolumeclaims/data-shop-0")
        return claim and claim["metadata"]["uid"] != uid

    wait_until("the volume is replaced", has_new_volume)
    release.await_healthy(3)
    writer.check("a lost volume")

    release.upgrade(3, "image.tag=next")
    release.await_healthy(3)
    writer.check("an upgrade")

    release.upgrade(0)
    wait_until("all pods are gone", lambda: not release.nodes(), seconds=90)
    release.upgrade(3)
    release.await_healthy(3)
    writer.check("0 pods and back")

    writer.is_done.set()
    writer.join()
    release.helm("uninstall", "shop")
    wait_until("all pods are gone", lambda: not release.nodes(), seconds=90)
    run("bailiwick", "restore", BACKUP, "--rdb", directory / "restored.rdb")
    restored = (directory / "restored.rdb").read_bytes()
    missing = [key for key in writer.acknowledged if key.encode() not in restored]
    assert not missing, f"the backup lacks {missing}"
    print(f"uninstall: the backup has all {len(writer.acknowledged)} acknowledged writes")


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2])
