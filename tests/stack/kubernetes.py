"""A Kubernetes API server and Helm, as a service for one test.

    python3 -m stack.kubernetes DIRECTORY

There is no node and no controller: the server validates and stores objects, and nothing runs them.
It enforces the restricted Pod Security Standard. The Prometheus Operator's kinds are declared
without their schemas.
"""

import http.client
import json
import os
import secrets
import ssl
import subprocess
import sys
from pathlib import Path
from typing import Any

from . import certificates, conda, layout, ports, processes, service
from .report import Failure

PACKAGES = ("kubernetes-helm", "kubernetes-server", "etcd")
CHART = Path(__file__).resolve().parents[2] / "packaging/helm/walbraid"
NAMESPACE = "streams"
READY_S = 180


class ApiServer:
    """The server in a stack's directory, and its clients."""

    def __init__(self, stack: layout.Stack, programs: Path) -> None:
        self.stack, self.programs = stack, programs
        self.tls: Path = stack.directory / "tls"
        self.token = secrets.token_hex(16)

    def start(self) -> None:
        stack, tls = self.stack, self.tls
        etcd, peer = (f"http://127.0.0.1:{stack.ports[name]}" for name in ("etcd", "etcd_peer"))
        processes.start(stack, "etcd", [
            self.programs / "etcd", f"--data-dir={stack.home}/etcd", "--unsafe-no-fsync",
            f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}",
            f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=default={peer}"], environment={})
        (stack.home / "tokens").write_text(f"{self.token},test,test,system:masters\n")
        process = processes.start(stack, "apiserver", [
            self.programs / "kube-apiserver", f"--etcd-servers={etcd}",
            "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1",
            f"--secure-port={stack.ports['apiserver']}", "--endpoint-reconciler-type=none",
            f"--tls-cert-file={tls}/server.crt", f"--tls-private-key-file={tls}/server.key",
            f"--token-auth-file={stack.home}/tokens", "--authorization-mode=RBAC",
            "--service-cluster-ip-range=10.0.0.0/24", "--service-account-issuer=test",
            f"--service-account-key-file={tls}/client.crt",
            f"--service-account-signing-key-file={tls}/client.key",
            # No controller creates the default account.
            "--disable-admission-plugins=ServiceAccount"], environment={})
        processes.wait_until_ready(stack, "apiserver", process, self._is_ready, READY_S)
        self._write_kubeconfig()
        self._create("/api/v1/namespaces", {"metadata": {
            "name": NAMESPACE, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})
        for kind in ("PodMonitor", "PrometheusRule"):
            self._declare_kind(kind)
        processes.wait_until_ready(stack, "apiserver", process, self._serves_kinds, READY_S)

    def _is_ready(self) -> bool:
        try:
            return bool(self.request("GET", "/readyz")["status"] == 200)
        except OSError:
            return False

    def _serves_kinds(self) -> bool:
        response = self.request("GET", "/apis/monitoring.coreos.com/v1")
        return bool(response["status"] == 200 and len(response["body"]["resources"]) == 2)

    def _write_kubeconfig(self) -> None:
        cluster = {"server": f"https://127.0.0.1:{self.stack.ports['apiserver']}",
                   "certificate-authority": str(self.tls / "ca.crt")}
        context = {"cluster": "test", "user": "test", "namespace": NAMESPACE}
        path = self.stack.home / "kubeconfig"
        path.touch(mode=0o600)
        path.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": context}]}))

    def _declare_kind(self, kind: str) -> None:
        group, plural = "monitoring.coreos.com", f"{kind.lower()}s"
        schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
        version = {"name": "v1", "served": True, "storage": True,
                   "schema": {"openAPIV3Schema": schema}}
        self._create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", {
            "metadata": {"name": f"{plural}.{group}"},
            "spec": {"group": group, "scope": "Namespaced", "versions": [version],
                     "names": {"kind": kind, "plural": plural}}})

    def _create(self, path: str, body: object) -> None:
        response = self.request("POST", path, body)
        if response["status"] != 201:
            raise Failure(f"POST {path} failed: {response}")

    def request(self, method: str, path: str, body: object = None) -> dict[str, Any]:
        """Returns the response's status and body."""
        context = ssl.create_default_context(cafile=self.tls / "ca.crt")
        # The stack's certificates lack extensions that Python requires from 3.13.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        connection = http.client.HTTPSConnection(
            "127.0.0.1", self.stack.ports["apiserver"], context=context, timeout=60)
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        try:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()
        finally:
            connection.close()
        is_json = response.getheader("Content-Type") == "application/json"
        return {"status": response.status, "body": json.loads(text) if is_json else text}

    def helm(self, arguments: list[str], values: object) -> dict[str, Any]:
        """Runs Helm on the chart. Returns its exit code and output."""
        home = self.stack.home
        (home / "values.json").write_text(json.dumps(values))
        result = subprocess.run(
            [str(self.programs / "helm"), *arguments, str(CHART), f"--values={home}/values.json"],
            env={"HOME": str(home), "KUBECONFIG": f"{home}/kubeconfig"}, stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
        return {"code": result.returncode, "output": result.stdout}


def main(directory: str) -> None:
    stack = layout.Stack(directory)
    server = ApiServer(stack, conda.install("kubernetes", *PACKAGES))
    ports.choose(stack, ("apiserver", "etcd", "etcd_peer"))
    try:
        stack.make_home(os.geteuid())
        certificates.make(stack)
        server.start()
        service.serve({"namespace": NAMESPACE}, server.request, server.helm)
    finally:
        for name in ("apiserver", "etcd"):
            processes.kill(stack, name)
        ports.release(stack)


if __name__ == "__main__":
    try:
        main(sys.argv[1])
    except Failure as failure:
        sys.exit(f"stack: {failure}")
