//! What the browser's screen shows: its width, its colours, and pictures of it.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::json;

use super::chromium::Chromium;

const PHONE: u32 = 390;
const LAPTOP: u32 = 1280;

impl Chromium {
    /// Writes `NAME.png` into the directory `$SCREENSHOTS`, if that is set.
    pub(super) fn screenshot(&mut self, name: &str) -> Result<()> {
        self.resize(LAPTOP)?;
        self.capture(name)
    }

    /// Checks that the page needs no sideways scrolling on a phone or a laptop, and takes a screenshot of both.
    pub(super) fn fits_a_phone(&mut self, name: &str) -> Result<()> {
        for (width, suffix) in [(PHONE, "-phone"), (LAPTOP, "")] {
            self.resize(width)?;
            self.capture(&format!("{name}{suffix}"))?;
            let overflow =
                self.evaluate("document.documentElement.scrollWidth - document.documentElement.clientWidth")?;
            ensure!(overflow == 0, "{name} is {overflow} pixels wider than {width}");
        }
        Ok(())
    }

    /// Checks the contrast of every text in light and in dark mode, and takes a screenshot of the latter.
    pub(super) fn is_legible(&mut self, name: &str) -> Result<()> {
        for scheme in ["dark", "light"] {
            self.prefer(scheme)?;
            if scheme == "dark" {
                self.capture(&format!("{name}-dark"))?;
            }
            let faint = self.evaluate(include_str!("contrast.js"))?;
            ensure!(faint == json!([]), "{name} has faint texts in {scheme} mode: {faint}");
        }
        Ok(())
    }

    /// Changes the system's setting to `light` or `dark`.
    pub(super) fn prefer(&mut self, scheme: &str) -> Result<()> {
        let features = json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]});
        self.call("Emulation.setEmulatedMedia", &features)?;
        self.await_drawing()
    }

    pub(super) fn is_dark(&mut self) -> Result<bool> {
        let parts = "getComputedStyle(document.body).backgroundColor.match(/\\d+/g)";
        Ok(self.evaluate(&format!("{parts}.every((part) => part < 64)"))? == true)
    }

    fn resize(&mut self, width: u32) -> Result<()> {
        let screen = json!({"width": width, "height": 800, "deviceScaleFactor": 1.5, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", &screen)?;
        self.await_drawing()
    }

    fn capture(&mut self, name: &str) -> Result<()> {
        let Some(directory) = std::env::var_os("SCREENSHOTS") else { return Ok(()) };
        let picture = self.call("Page.captureScreenshot", &json!({}))?;
        let bytes = BASE64_STANDARD.decode(picture["data"].as_str().context("no picture")?)?;
        Ok(std::fs::write(Path::new(&directory).join(format!("{name}.png")), bytes)?)
    }
}
