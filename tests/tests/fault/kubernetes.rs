//! The Helm chart: an API server accepts it, and its containers work as plain processes.

mod long {
    use std::net::TcpListener;
    use std::path::Path;

    use serde_json::{Value, json};
    use tokio::process::{Child, Command};
    use walbraid_tests::bed::Bed;
    use walbraid_tests::proxy::Proxy;
    use walbraid_tests::service::Service;
    use walbraid_tests::session::with_port;
    use walbraid_tests::wait::{PATIENCE, until};
    use walbraid_tests::workspace::{root, walbraid};

    /// Text that YAML, Helm or Kubernetes would change if it were not quoted.
    const AWKWARD: &str = "no: \"x\" # {{ .Release.Name }} $(HOME) $$ \\ é\n---\n- '";

    fn as_text(value: &Value) -> &str {
        value.as_str().unwrap_or_else(|| panic!("no text: {value}"))
    }

    fn as_list(value: &Value) -> &[Value] {
        value.as_array().map_or(&[], Vec::as_slice)
    }

    /// Returns Helm's output.
    async fn run_helm(cluster: &Service, arguments: &str, values: &Value, code: i32) -> String {
        let arguments = Vec::from_iter(arguments.split(' '));
        let outcome = cluster.call(json!(["helm", arguments, values])).await;
        let output = as_text(&outcome["output"]);
        assert_eq!(outcome["code"], code, "{output}");
        output.to_owned()
    }

    async fn read_object(cluster: &Service, group: &str, name: &str) -> Value {
        let path = format!("{group}/namespaces/{}/{name}", cluster.address("namespace"));
        let response = cluster.call(json!(["request", "GET", path])).await;
        assert_eq!(response["status"], 200, "{response}");
        response["body"].clone()
    }

    /// Installs the release "shop". Returns each Deployment's pod, which the server has admitted.
    async fn install_chart(cluster: &Service, values: &Value) -> Vec<Value> {
        run_helm(cluster, "lint --strict", values, 0).await;
        run_helm(cluster, "upgrade --install shop", values, 0).await;
        let namespace = cluster.address("namespace");
        let path = format!("/api/v1/namespaces/{namespace}/pods?dryRun=All");
        let deployments = read_object(cluster, "/apis/apps/v1", "deployments").await;
        let mut pods = Vec::new();
        for deployment in as_list(&deployments["items"]) {
            let mut pod = deployment["spec"]["template"].clone();
            pod["metadata"]["name"] = deployment["metadata"]["name"].clone();
            let response = cluster.call(json!(["request", "POST", path, pod])).await;
            assert_eq!(response["status"], 201, "{response}");
            pods.push(pod);
        }
        pods
    }

    async fn check_refusals(cluster: &Service) {
        let url = "[publisher]\nurl = \"postgres://";
        for (mut values, expected) in [
            (json!({}), "set either config"),
            (json!({"config": "a", "configSecret": "b"}), "set either"),
            (json!({"config": format!("{url}u:p@h/d\"")}), "secretKeys"),
            (
                json!({"config": format!("{url}h?password=p\"")}),
                "secretKeys",
            ),
            (
                json!({"config": "a", "consumer": {"replica": 1}}),
                "replica",
            ),
        ] {
            values["image"] = json!({"repository": "walbraid"});
            let output = run_helm(cluster, "template shop", &values, 1).await;
            assert!(output.contains(expected), "{output}");
        }
    }

    async fn check_optional_objects(cluster: &Service) {
        let values = json!({
            "image": {"repository": "walbraid", "pullSecrets": ["123"]},
            "configSecret": "true",
            "secretFiles": ["tls.example"],
            "listenAddress": "::",
            "podAnnotations": {"note": AWKWARD},
            "podLabels": {"app.kubernetes.io/name": "other", "team": "null"},
            "tolerations": [{"key": "streams", "operator": "Exists"}],
            "producer": {"resources": {"limits": {"memory": "1Gi"}}},
            "spool": {"storageClassName": "fast"},
            "monitoring": {"podMonitor": true, "alerts": true, "dashboard": true},
        });
        let pods = install_chart(cluster, &values).await;
        assert_eq!(pods.len(), 3);
        for pod in pods {
            assert_eq!(pod["metadata"]["annotations"]["note"], AWKWARD);
            let image = format!("walbraid:{}", env!("CARGO_PKG_VERSION"));
            assert_eq!(pod["spec"]["containers"][0]["image"], image);
        }
        let read_file = |name: &str| {
            std::fs::read_to_string(root().join("compose/monitoring").join(name)).unwrap()
        };
        let operator = "/apis/monitoring.coreos.com/v1";
        read_object(cluster, operator, "podmonitors/walbraid-shop").await;
        let rules = read_object(cluster, operator, "prometheusrules/walbraid-shop").await;
        assert_eq!(
            rules["spec"].to_string().matches("\"alert\":").count(),
            read_file("alerts.yaml").matches("- alert:").count()
        );
        let map = read_object(cluster, "/api/v1", "configmaps/walbraid-shop-dashboard").await;
        assert_eq!(map["data"]["walbraid.json"], read_file("dashboard.json"));
    }

    /// A pod's container as a process of this machine.
    struct PlainContainer {
        child: Child,
        container: Value,
    }

    impl PlainContainer {
        /// Does the kubelet's work, with the volumes under `folder`. `secret` has the keys of the
        /// one Secret.
        async fn start(cluster: &Service, pod: &Value, secret: &Value, folder: &Path) -> Self {
            let container = pod["spec"]["containers"][0].clone();
            let mut mounts = Vec::new();
            for mount in as_list(&container["volumeMounts"]) {
                let path = as_text(&mount["mountPath"]);
                let local = format!("{}{path}", folder.display());
                std::fs::create_dir_all(&local).unwrap();
                let mut volumes = as_list(&pod["spec"]["volumes"]).iter();
                let volume = volumes.find(|one| one["name"] == mount["name"]).unwrap();
                if let Some(name) = volume["configMap"]["name"].as_str() {
                    let map = read_object(cluster, "/api/v1", &format!("configmaps/{name}")).await;
                    for (file, text) in map["data"].as_object().unwrap() {
                        std::fs::write(Path::new(&local).join(file), as_text(text)).unwrap();
                    }
                }
                mounts.push((path.to_owned(), local));
            }
            let expand = |value: &Value| {
                let text = as_text(value);
                assert!(!text.replace("$$", "").contains("$("), "{text}");
                let text = text.replace("$$", "$");
                match mounts.iter().find(|(path, _)| text.contains(path.as_str())) {
                    Some((path, local)) => text.replace(path.as_str(), local),
                    None => text,
                }
            };
            assert_eq!(container["command"], json!(["walbraid"]));
            let mut command = Command::new(walbraid());
            command.env_clear().kill_on_drop(true).current_dir(folder);
            command.args(as_list(&container["args"]).iter().map(expand));
            for variable in as_list(&container["env"]) {
                let name = as_text(&variable["name"]);
                let value = match variable["valueFrom"]["secretKeyRef"]["key"].as_str() {
                    Some(key) => as_text(&secret[key]).to_owned(),
                    None => expand(&variable["value"]),
                };
                assert!(name != "NOTE" || value == AWKWARD, "{value}");
                command.env(name, value);
            }
            let child = command.spawn().unwrap();
            Self { child, container }
        }

        /// Whether the probe passes; `None` if nothing listens.
        async fn probe(&self, kind: &str) -> Option<bool> {
            let request = &self.container[kind]["httpGet"];
            let mut ports = as_list(&self.container["ports"]).iter();
            let port = ports.find(|port| port["name"] == request["port"]).unwrap();
            let (port, path) = (&port["containerPort"], as_text(&request["path"]));
            let response = reqwest::get(format!("http://127.0.0.1:{port}{path}")).await;
            Some(response.ok()?.status().is_success())
        }
    }

    /// Waits until exactly the containers named in `unready` fail their readiness probe. No
    /// liveness probe may fail meanwhile.
    async fn await_readiness(containers: &mut [PlainContainer], unready: &[&str]) {
        let what = format!("all but {unready:?} are ready");
        until(&what, PATIENCE, async || {
            let mut is_reached = true;
            for one in containers.iter_mut() {
                let name = as_text(&one.container["name"]);
                assert_eq!(one.child.try_wait().unwrap(), None, "{name}");
                assert!(one.probe("livenessProbe").await?, "{name}");
                is_reached &= one.probe("readinessProbe").await? != unready.contains(&name);
            }
            is_reached.then_some(())
        })
        .await;
    }

    /// Values for `config`, with a free port on loopback for each process.
    fn describe_release(config: &str) -> Value {
        let mut values = json!({
            "image": {"repository": "walbraid"},
            "config": config,
            "secretKeys": {
                "publisher.url": {"name": "databases", "key": "publisher"},
                "subscriber.url": {"name": "databases", "key": "subscriber"},
            },
            "env": {"NOTE": AWKWARD, "WALBRAID_LOG": "error"},
            "listenAddress": "127.0.0.1",
        });
        let listeners = ["producer", "consumer", "exporter", "status"]
            .map(|name| (name, TcpListener::bind("127.0.0.1:0").unwrap()));
        for (name, listener) in listeners {
            values[name] = json!({"enabled": true, "port": listener.local_addr().unwrap().port()});
        }
        values
    }

    #[tokio::test]
    async fn the_chart_is_accepted_and_its_containers_outlive_an_outage_of_the_databases() {
        let cluster = Service::start("kubernetes", &[]).await;
        check_refusals(&cluster).await;
        check_optional_objects(&cluster).await;

        let bed = Bed::new().await.bare().watched();
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        let mut config = bed.config();
        config
            .text("export", "topic_prefix", &bed.name)
            .text("export", "format", "json");
        let pipeline = bed.set_up(&config).await;
        let text = std::fs::read_to_string(&pipeline.config).unwrap();
        let lines = text.lines().filter(|line| !line.contains("postgres://"));
        let values = describe_release(&Vec::from_iter(lines).join("\n"));
        let pods = install_chart(&cluster, &values).await;
        assert_eq!(pods.len(), 4);

        let (mut secret, mut proxies) = (json!({}), Vec::new());
        for (key, url) in [
            ("publisher", &bed.publisher_url),
            ("subscriber", &bed.subscriber_url),
        ] {
            let proxy = Proxy::to(url.split(['@', '/']).nth(3).unwrap()).await;
            secret[key] = with_port(url, proxy.port()).into();
            proxies.push(proxy);
        }
        // The pods start during an outage, and then meet another one.
        proxies.iter().for_each(Proxy::cut);
        let (folder, mut containers) = (tempfile::tempdir().unwrap(), Vec::new());
        for pod in &pods {
            let own = folder.path().join(as_text(&pod["metadata"]["name"]));
            containers.push(PlainContainer::start(&cluster, pod, &secret, &own).await);
        }
        drop(cluster);
        // The exporter of a new stream waits for the producer's first record.
        let first = ["producer", "consumer", "exporter"];
        for (id, unready) in [(1, &first[..]), (2, &first[..2])] {
            proxies.iter().for_each(Proxy::cut);
            await_readiness(&mut containers, unready).await;
            for proxy in &proxies {
                proxy.pass(std::time::Duration::ZERO);
            }
            await_readiness(&mut containers, &[]).await;
            let insert = format!("INSERT INTO t VALUES ({id})");
            bed.run_on_publisher(&insert).await;
            pipeline.catch_up().await;
        }
        bed.assert_equal().await;
    }
}
