"""A real Kubernetes API server with its controllers, on loopback."""

import json
import secrets
import ssl
import subprocess
import time
import urllib.error
import urllib.request

SERVER = "https://127.0.0.1:6443"
CONTROLLERS = "statefulset,job,endpointslice,garbagecollector,serviceaccount,pvc-protection"


def wait_until(what, condition, seconds=300):
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.5)
    return result


class ControlPlane:
    """Its ports are fixed, since it runs in a network namespace of its own."""

    def __init__(self, directory, address):
        self.directory, self.token = directory, secrets.token_hex(16)
        self.kubeconfig = directory / "kubeconfig"
        self.kubeconfig.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "insecure-skip-tls-verify": True}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        }))
        self.kubeconfig.chmod(0o600)
        tokens, key = directory / "tokens", directory / "accounts.key"
        tokens.write_text(f"{self.token},admin,1,system:masters\n")
        subprocess.run(["openssl", "genrsa", "-out", key], check=True, capture_output=True)
        self.start("etcd", f"--data-dir={directory}/etcd", "--unsafe-no-fsync")
        self.start(
            "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", f"--cert-dir={directory}/certs",
            "--bind-address=127.0.0.1", f"--advertise-address={address}", f"--token-auth-file={tokens}",
            f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}",
            "--service-account-issuer=test", "--service-cluster-ip-range=10.96.0.0/24",
        )
        wait_until("the API server is ready", self.is_ready)
        self.start(
            "kube-controller-manager", f"--kubeconfig={self.kubeconfig}", "--leader-elect=false",
            "--secure-port=0", f"--controllers={CONTROLLERS}",
        )
        wait_until("the controllers run", lambda: self.list("serviceaccounts"))

    def start(self, program, *flags):
        with open(self.directory / f"{program}.log", "w") as log:
            subprocess.Popen([program, *flags], stdout=log, stderr=log)

    def is_ready(self):
        try:
            return self.request("GET", "/api/v1/namespaces/default")
        except OSError:
            return False

    def request(self, method, path, body=None):
        """Returns the object, or None if it is gone or has changed meanwhile."""
        if not path.startswith("/"):
            path = f"/api/v1/namespaces/default/{path}"
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": f"application/{kind}"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(SERVER + path, data, headers, method=method)
        https = urllib.request.HTTPSHandler(context=ssl._create_unverified_context())
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({}), https).open(request, timeout=60) as reply:
                return json.load(reply)
        except urllib.error.HTTPError as error:
            if error.code in (404, 409):
                return None
            raise OSError(f"{method} {path}: {error.read().decode()}") from error

    def list(self, path):
        return self.request("GET", path)["items"]
