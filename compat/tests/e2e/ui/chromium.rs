//! A headless Chromium, driven over a pipe by the DevTools protocol. It resolves no host but 127.0.0.1.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::within;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::{Value, json};

const HANG_GUARD: Duration = Duration::from_secs(120);
const FLAGS: [&str; 14] = [
    "--headless",
    // The tests run as root, where Chromium has no sandbox.
    "--no-sandbox",
    "--remote-debugging-pipe",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--disable-quic",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--force-prefers-reduced-motion",
    "--window-size=1280,800",
];

pub(super) struct Chromium {
    process: Child,
    input: ChildStdin,
    messages: Receiver<Value>,
    session: Option<Value>,
    calls: u64,
    /// Uncaught exceptions, and violations of the content security policy.
    pub(super) errors: Vec<Value>,
    home: tempfile::TempDir,
}

impl Chromium {
    pub(super) fn start() -> Result<Self> {
        let home = tempfile::tempdir()?;
        // Chromium reads commands from descriptor 3 and answers on 4.
        let mut process = Command::new("sh")
            .args(["-c", r#"exec chromium --user-data-dir="$HOME/profile" "$@" 3<&0 4>&1 >"$HOME/log" 2>&1 </dev/null"#, "sh"])
            .args(FLAGS)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .envs([("HOME", home.path()), ("TMPDIR", home.path())])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()?;
        let (input, output) = process.stdin.take().zip(process.stdout.take()).context("no pipes")?;
        let (sender, messages) = channel::<Value>();
        std::thread::spawn(move || {
            let texts = BufReader::new(output).split(0).map_while(Result::ok);
            texts
                .filter_map(|text| serde_json::from_slice(&text).ok())
                .all(|message| sender.send(message).is_ok())
        });
        let mut browser =
            Self { process, input, messages, session: None, calls: 0, errors: Vec::new(), home };
        browser.new_tab()?;
        Ok(browser)
    }

    /// Opens an empty tab, to which all further calls go. Like a tab that a user opens, it inherits nothing.
    pub(super) fn new_tab(&mut self) -> Result<()> {
        self.session = None;
        let tab = self.call("Target.createTarget", &json!({"url": "about:blank"}))?;
        let attached =
            self.call("Target.attachToTarget", &json!({"targetId": tab["targetId"], "flatten": true}))?;
        self.session = Some(attached["sessionId"].clone());
        self.call("Runtime.enable", &json!({}))?;
        self.call("Log.enable", &json!({})).map(drop)
    }

    pub(super) fn call(&mut self, method: &str, parameters: &Value) -> Result<Value> {
        self.calls += 1;
        let mut command = json!({"id": self.calls, "method": method, "params": parameters});
        if let Some(session) = &self.session {
            command["sessionId"] = session.clone();
        }
        self.input.write_all(format!("{command}\0").as_bytes()).with_context(|| self.silence())?;
        loop {
            let mut message = self.messages.recv_timeout(HANG_GUARD).with_context(|| self.silence())?;
            if message["id"] == self.calls {
                ensure!(message["error"].is_null(), "{method}: {}", message["error"]);
                return Ok(message["result"].take());
            }
            if message["method"] == "Runtime.exceptionThrown"
                || message["params"]["entry"]["source"] == "security"
            {
                self.errors.push(message);
            }
        }
    }

    fn silence(&self) -> String {
        let log = std::fs::read_to_string(self.home.path().join("log")).unwrap_or_default();
        format!("chromium does not answer; `scripts/tools.sh test` installs it\n{log}")
    }

    pub(super) fn open(&mut self, url: &str) -> Result<()> {
        self.call("Page.navigate", &json!({"url": url})).map(drop)
    }

    /// Goes to an address of the same page, such as `#/nodes`, and waits until that view has loaded.
    pub(super) fn go(&mut self, fragment: &str) -> Result<()> {
        self.evaluate(&format!("location.hash = {}", json!(fragment)))?;
        self.await_drawing()?;
        let view = fragment.trim_start_matches("#/").split('?').next().unwrap_or_default();
        self.sees(&format!("main[data-view={view}]:not(:has(.loading))"), "")
    }

    /// Waits until the page has reacted to the events so far. It draws in the frame after an event.
    pub(super) fn await_drawing(&mut self) -> Result<()> {
        let frames = "(done) => setTimeout(() => requestAnimationFrame(() => requestAnimationFrame(done)))";
        self.evaluate(&format!("new Promise({frames})")).map(drop)
    }

    /// The value of a JavaScript expression in the page, or of the promise that it returns.
    pub(super) fn evaluate(&mut self, expression: &str) -> Result<Value> {
        let mut result = self.call(
            "Runtime.evaluate",
            &json!({"expression": expression, "returnByValue": true, "awaitPromise": true}),
        )?;
        ensure!(result["exceptionDetails"].is_null(), "{expression}: {}", result["exceptionDetails"]);
        Ok(result["result"]["value"].take())
    }

    /// A property, such as `textContent`, of all elements that match `selector` now.
    pub(super) fn all(&mut self, selector: &str, property: &str) -> Result<Vec<String>> {
        let script =
            format!("[...document.querySelectorAll({})].map((one) => one.{property})", json!(selector));
        Ok(serde_json::from_value(self.evaluate(&script)?)?)
    }

    /// The text of the first element that matches `selector` now.
    pub(super) fn text(&mut self, selector: &str) -> Result<String> {
        self.all(selector, "textContent")?
            .into_iter()
            .next()
            .with_context(|| format!("there is no {selector}"))
    }

    /// Fails if an element that matches `selector` contains `text` now.
    pub(super) fn lacks(&mut self, selector: &str, text: &str) -> Result<()> {
        let mut found = self.all(selector, "textContent")?;
        found.retain(|one| one.contains(text));
        ensure!(found.is_empty(), "there is {selector} with {text:?}: {found:?}");
        Ok(())
    }

    /// Waits until an element that matches `selector` contains `text`, and then calls `action` on it, such as `click()`.
    fn with(&mut self, selector: &str, text: &str, action: &str) -> Result<()> {
        let all = format!("[...document.querySelectorAll({})]", json!(selector));
        let first = format!("{all}.find((one) => one.textContent.includes({}))", json!(text));
        let script = format!("((one) => !!one && (one.{action}, true))({first})");
        within(HANG_GUARD, &format!("{selector} with {text:?}"), || {
            let found = self.evaluate(&script)? == true;
            ensure!(found, "the page says {}\n{:?}", self.evaluate("document.body.innerText")?, self.errors);
            Ok(())
        })
    }

    /// Waits until an element that matches `selector` contains `text`.
    pub(super) fn sees(&mut self, selector: &str, text: &str) -> Result<()> {
        self.with(selector, text, "tagName")
    }

    pub(super) fn click(&mut self, selector: &str, text: &str) -> Result<()> {
        self.with(selector, text, "dispatchEvent(new MouseEvent('click', {bubbles: true}))")
    }

    /// Replaces the text of an input.
    pub(super) fn types(&mut self, selector: &str, text: &str) -> Result<()> {
        self.with(selector, "", &format!("value = {}, one.dispatchEvent(new Event('input'))", json!(text)))
    }

    /// Replaces the text of an input that acts only when the user leaves it.
    pub(super) fn enters(&mut self, selector: &str, text: &str) -> Result<()> {
        self.with(selector, "", &format!("value = {}, one.dispatchEvent(new Event('change'))", json!(text)))
    }

    /// Replaces the text of an input, and submits its form.
    pub(super) fn submit(&mut self, selector: &str, text: &str) -> Result<()> {
        self.with(selector, "", &format!("value = {}, one.form.requestSubmit()", json!(text)))
    }
}

impl Drop for Chromium {
    fn drop(&mut self) {
        if let Ok(group) = i32::try_from(self.process.id()) {
            // It may have ended by itself.
            let _ = killpg(Pid::from_raw(group), Signal::SIGKILL);
        }
        let _ = self.process.wait();
    }
}
