"""Stands in for the scheduler, the kubelet and DNS: it runs each pod as a process with its own
network and mounts. Images, users, resources and liveness probes are ignored."""

import base64
import datetime
import itertools
import os
import re
import shlex
import signal
import subprocess
import threading
import time
from pathlib import Path

GATEWAY = "10.72.0.1"
NODE = "machine"
SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"


def shell(script):
    subprocess.run(["sh", "-ec", script], check=True)


class Kubelet:
    def __init__(self, api, directory):
        self.api, self.directory = api, directory
        self.pods, self.numbers = {}, itertools.count(2)
        self.hosts = directory / "hosts"
        self.hosts.write_text("127.0.0.1 localhost\n")
        shell(f"mount --bind {self.hosts} /etc/hosts")
        api.request("POST", "/api/v1/nodes", {"metadata": {"name": NODE}})
        threading.Thread(target=self.run, daemon=True).start()

    def run(self):
        while True:
            for spec in self.api.list("pods"):
                uid = spec["metadata"]["uid"]
                if uid not in self.pods:
                    self.pods[uid] = Pod(self, spec, next(self.numbers))
                    self.pods[uid].start()
                if "deletionTimestamp" in spec["metadata"]:
                    self.pods[uid].is_deleted.set()
            self.publish_names()
            time.sleep(1)

    def ready_addresses(self):
        return [pod.address for pod in list(self.pods.values()) if pod.is_ready and not pod.is_deleted.is_set()]

    def publish_names(self):
        lines = ["127.0.0.1 localhost"]
        for endpoints in self.api.list(SLICES):
            service = endpoints["metadata"]["labels"]["kubernetes.io/service-name"]
            for endpoint in endpoints["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    names = [service]
                    if "hostname" in endpoint:
                        names.append(f"{endpoint['hostname']}.{service}.default.svc.cluster.local")
                    lines += [f"{endpoint['addresses'][0]} {name}" for name in names]
        # The file is mounted, so it is overwritten in place, and never shrinks.
        with open(self.hosts, "r+") as hosts:
            hosts.write("\n".join([*lines, ""]).ljust(4096, "\n"))


class Pod(threading.Thread):
    def __init__(self, kubelet, spec, number):
        super().__init__(daemon=True)
        self.api, self.root, self.spec = kubelet.api, kubelet.directory, spec["spec"]
        self.metadata, self.container = spec["metadata"], spec["spec"]["containers"][0]
        self.path, self.network = f"pods/{self.metadata['name']}", f"pod{number}"
        self.address, self.is_ready, self.is_deleted = f"10.72.0.{number}", False, threading.Event()
        self.directory = self.root / f"{self.network}-{self.metadata['name']}"
        self.environment = {}

    def run(self):
        binding = {"metadata": {"name": self.metadata["name"]}, "target": {"kind": "Node", "name": NODE}}
        self.api.request("POST", f"{self.path}/binding", binding)
        self.directory.mkdir()
        shell(f"""ip netns add {self.network}
            ip link add {self.network} up master pods type veth peer name eth0 netns {self.network}
            ip -n {self.network} address add {self.address}/24 dev eth0
            ip -n {self.network} link set eth0 up; ip -n {self.network} link set lo up""")
        process = self.start_container()
        self.report("Running")
        while not self.is_deleted.wait(1):
            if process.poll() is None:
                probe = self.container.get("readinessProbe")
                is_ready = bool(probe) and self.execute(probe["exec"]["command"]).wait() == 0
            elif self.spec["restartPolicy"] == "Never":
                self.report("Failed" if process.returncode else "Succeeded")
                self.is_deleted.wait()
                break
            else:
                process, is_ready = self.start_container(), False
            if is_ready != self.is_ready:
                self.is_ready = is_ready
                self.report("Running")
        self.stop(process)

    def stop(self, process):
        if process.poll() is None:
            if hook := self.container.get("lifecycle", {}).get("preStop"):
                self.execute(hook["exec"]["command"]).wait()
            process.send_signal(signal.SIGTERM)
            process.wait()
        shell(f"ip link delete {self.network}; ip netns delete {self.network}")
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.metadata["uid"]}}
        self.api.request("DELETE", self.path, options)

    def start_container(self):
        self.environment = {"PATH": os.environ["PATH"]}
        for source in self.container.get("envFrom", []):
            self.environment |= self.secret(source["secretRef"]["name"])
        for variable in self.container.get("env", []):
            self.environment[variable["name"]] = self.value_of(variable)
        # Kubernetes replaces $(NAME) if there is such a variable, and $$ by $.
        def expand(found):
            return "$" if found[0] == "$$" else self.environment.get(found[1], found[0])
        return self.execute([re.sub(r"\$\$|\$\((\w+)\)", expand, word) for word in self.container["command"]])

    def execute(self, command):
        volumes = {volume["name"]: volume for volume in self.spec.get("volumes", [])}
        mounts = self.container.get("volumeMounts", [])
        script = [
            f"mkdir -p {mount['mountPath']}; mount --bind {self.volume(volumes[mount['name']])} {mount['mountPath']}"
            for mount in mounts
        ]
        script += [f"cd {self.container.get('workingDir', '/')}", f"exec {shlex.join(command)}"]
        with open(self.directory / "log", "a") as log:
            words = ["ip", "netns", "exec", self.network, "sh", "-ec", "\n".join(script)]
            return subprocess.Popen(words, env=self.environment, stdout=log, stderr=log)

    def volume(self, volume):
        """Returns its directory. A claim that is made again gets an empty one."""
        path = self.directory / volume["name"]
        if path.exists():
            return path
        if claim := volume.get("persistentVolumeClaim"):
            storage = self.root / self.claim_uid(claim["claimName"])
            storage.mkdir(exist_ok=True)
            path.symlink_to(storage)
            return path
        path.mkdir()
        files = {}
        if source := volume.get("configMap"):
            files = self.api.request("GET", f"configmaps/{source['name']}")["data"]
        elif source := volume.get("secret"):
            files = self.secret(source["secretName"])
        for name, text in files.items():
            Path(path, name).write_text(text)
        return path

    def claim_uid(self, name):
        while True:
            claim = self.api.request("GET", f"persistentvolumeclaims/{name}")
            if claim and "deletionTimestamp" not in claim["metadata"]:
                return claim["metadata"]["uid"]
            time.sleep(1)

    def secret(self, name):
        data = self.api.request("GET", f"secrets/{name}")["data"]
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def value_of(self, variable):
        source = variable.get("valueFrom", {})
        if key := source.get("secretKeyRef"):
            secret = self.secret(key["name"])
            return secret.get(key["key"], "") if key.get("optional") else secret[key["key"]]
        if field := source.get("fieldRef"):
            return self.metadata["name"] if field["fieldPath"] == "metadata.name" else ""
        return variable["value"]

    def report(self, phase):
        now = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        ready = {"type": "Ready", "status": str(self.is_ready), "lastTransitionTime": now}
        status = {"phase": phase, "podIP": self.address, "podIPs": [{"ip": self.address}], "conditions": [ready]}
        self.api.request("PATCH", f"{self.path}/status", {"status": status})
