//! One page in a headless Chromium, controlled through the DevTools protocol on a pipe.

use std::process::Stdio;

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use walbraid_tests::wait::{PATIENCE, until};

/// Chromium reads commands from descriptor 3, and writes to descriptor 4.
const START: &str = "exec chromium --headless --no-sandbox --disable-gpu --disable-quic \
    --no-first-run --disable-background-networking --disable-component-update --disable-sync \
    --no-proxy-server --remote-debugging-pipe --user-data-dir=\"$0\" 3<&0 4>&1 >/dev/null 2>&1";

pub(super) struct Browser {
    _process: Child,
    commands: ChildStdin,
    messages: BufReader<ChildStdout>,
    session: Option<Value>,
    last_id: u64,
    _profile: TempDir,
}

impl Browser {
    pub(super) async fn open(url: &str) -> Self {
        let profile = tempfile::tempdir().unwrap();
        let mut process = Command::new("sh")
            .args(["-c", START])
            .arg(profile.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let mut browser = Self {
            commands: process.stdin.take().unwrap(),
            messages: BufReader::new(process.stdout.take().unwrap()),
            _process: process,
            session: None,
            last_id: 0,
            _profile: profile,
        };
        let blank = json!({"url": "about:blank"});
        let target = browser.call("Target.createTarget", blank).await;
        let attach = json!({"targetId": target["targetId"], "flatten": true});
        let mut attached = browser.call("Target.attachToTarget", attach).await;
        browser.session = Some(attached["sessionId"].take());
        browser.call("Page.navigate", json!({"url": url})).await;
        browser
    }

    async fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.last_id += 1;
        let mut command = json!({"id": self.last_id, "method": method, "params": parameters});
        if let Some(session) = &self.session {
            command["sessionId"] = session.clone();
        }
        let command = format!("{command}\0");
        self.commands.write_all(command.as_bytes()).await.unwrap();
        loop {
            let mut bytes = Vec::new();
            let read = tokio::time::timeout(PATIENCE, self.messages.read_until(0, &mut bytes));
            read.await.expect("Chromium responds").unwrap();
            bytes.pop().expect("bin/test installs chromium");
            let mut message: Value = serde_json::from_slice(&bytes).unwrap();
            if message["id"] == self.last_id {
                assert!(message["error"].is_null(), "{message}");
                return message["result"].take();
            }
        }
    }

    /// The value of a JavaScript expression, or null if it throws.
    pub(super) async fn evaluate(&mut self, expression: &str) -> Value {
        let parameters = json!({"expression": expression, "returnByValue": true});
        self.call("Runtime.evaluate", parameters).await["result"]["value"].take()
    }

    /// Waits until the HTML of the visible sections and the header has all parts, and returns it.
    pub(super) async fn wait_for(&mut self, parts: &[&str]) -> String {
        let visible = "[...document.querySelectorAll('header, section')]
            .filter((node) => node.checkVisibility()).map((node) => node.outerHTML).join('')";
        let mut previous = String::new();
        until(&format!("the page shows {parts:?}"), PATIENCE, async || {
            let html = self.evaluate(visible).await.as_str()?.to_owned();
            if html != previous {
                eprintln!("{html}\n");
                previous.clone_from(&html);
            }
            parts.iter().all(|part| html.contains(part)).then_some(html)
        })
        .await
    }

    /// Fails if anything needs horizontal scrolling, on a desktop or on a phone.
    pub(super) async fn assert_fits(&mut self) {
        let overflowing = "[...document.querySelectorAll('html, section, section > div')]
            .filter((node) => node.scrollWidth > node.clientWidth)
            .map((node) => node.id || node.tagName)";
        for width in [1200, 400] {
            let screen =
                json!({"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false});
            self.call("Emulation.setDeviceMetricsOverride", screen)
                .await;
            assert_eq!(self.evaluate(overflowing).await, json!([]), "at {width} px");
        }
    }
}
