//! What people expect of any web page: addresses that can be copied, links, the keyboard, and dark mode.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use litek8s_compat::{Cluster, within};
use serde_json::json;

use super::chromium::Chromium;
use super::{HANG_GUARD, Page, deployment, tabs};

/// A key's name, and its virtual key code.
type Key = (&'static str, u8);
const TAB: Key = ("Tab", 9);
const ENTER: Key = ("Enter", 13);
const ESCAPE: Key = ("Escape", 27);

pub(super) fn an_address_opens_in_another_tab(browser: &mut Chromium, page: &Page) -> Result<()> {
    browser.go("#/nodes?filter=n1")?;
    for order in ["ascending", "descending"] {
        browser.click("th > button", "Name")?;
        browser.sees(&format!("th[aria-sort={order}]"), "Name")?;
    }
    let (address, names) =
        (browser.all("html", "baseURI")?.concat(), browser.all("tbody a.name", "textContent")?);
    ensure!(!address.contains(page.parts()?.1), "the address has the secret");
    ensure!(names == ["n11", "n10", "n1"], "{names:?}");
    let shows_the_same = |browser: &mut Chromium| -> Result<()> {
        browser.sees("th[aria-sort]", "Name")?;
        ensure!(browser.all("tbody a.name", "textContent")? == names);
        Ok(())
    };
    browser.new_tab()?;
    browser.open(&address)?;
    shows_the_same(browser)?;

    let mut stranger = Chromium::start()?;
    stranger.open(&address)?;
    stranger.sees(".locked", "is not authorized")?;
    stranger.lacks("body", "n10")?;
    stranger.open(&page.url)?;
    shows_the_same(&mut stranger)
}

/// Follows each link to an object in each view. No object may go away meanwhile.
pub(super) fn every_link_finds_its_object(browser: &mut Chromium) -> Result<()> {
    let mut links = BTreeSet::new();
    for address in tabs(browser)? {
        browser.go(&address)?;
        browser.sees("main:not(:has(.pending))", "")?;
        links.extend(browser.all("main a.object", "hash")?);
    }
    // The others lead to a list.
    links.retain(|link| {
        ["?workload=", "&pod=", "?object=", "&key=", "mesh?node="].iter().any(|part| link.contains(part))
    });
    ensure!(links.len() >= 10, "{links:?}");
    for link in links {
        browser.go(&link)?;
        let found = browser.sees(":is(aside, [data-view=object]) .card:has(.commands) summary", "YAML");
        found.with_context(|| link.clone())?;
    }
    Ok(())
}

fn press(browser: &mut Chromium, (key, code): Key) -> Result<()> {
    let text = if (key, code) == ENTER { "\r" } else { "" };
    for kind in ["keyDown", "keyUp"] {
        let event =
            json!({"type": kind, "key": key, "code": key, "windowsVirtualKeyCode": code, "text": text});
        browser.call("Input.dispatchKeyEvent", &event)?;
    }
    browser.await_drawing()
}

/// Presses Tab until an element that matches `selector` and contains `text` has the focus, which must be visible.
fn tab_to(browser: &mut Chromium, selector: &str, text: &str) -> Result<()> {
    browser.sees(selector, text)?;
    for _ in 0..100 {
        press(browser, TAB)?;
        if browser.text(&format!("{selector}:focus")).is_ok_and(|focused| focused.contains(text)) {
            let outline = browser.evaluate("getComputedStyle(document.activeElement).outlineStyle")?;
            ensure!(outline != "none", "{selector} does not show that it has the focus");
            return Ok(());
        }
    }
    bail!("the Tab key does not reach {selector} with {text:?}")
}

pub(super) fn the_keyboard_reaches_everything(browser: &mut Chromium, cluster: &Cluster) -> Result<()> {
    for name in ["first", "second"] {
        cluster.kubectl.apply(&deployment(name, "true", json!({})).to_string())?;
    }
    tab_to(browser, "nav a", "Workloads")?;
    press(browser, ENTER)?;
    browser.sees("a.name", "default/second")?;
    tab_to(browser, "th > button", "Name")?;
    for (order, name) in [("ascending", "default/first"), ("descending", "default/second")] {
        press(browser, ENTER)?;
        browser.sees(&format!("th[aria-sort={order}] > button:focus"), "Name")?;
        browser.sees("tbody tr:first-child", name)?;
    }

    tab_to(browser, "a.name", "default/first")?;
    press(browser, ENTER)?;
    browser.sees("aside.selection:focus-within", "Deployment in default")?;
    tab_to(browser, "aside summary", "YAML")?;
    press(browser, ENTER)?;
    browser.sees("pre[aria-label=YAML]", "name: first")?;
    tab_to(browser, "pre button", "Show")?;
    press(browser, ENTER)?;
    browser.sees("pre button:focus + .value", "")?;
    press(browser, ESCAPE)?;
    browser.sees("main:not(:has(aside)) a.name:focus", "default/first")?;

    tab_to(browser, "input.search", "")?;
    browser.call("Input.insertText", &json!({"text": "n11"}))?;
    tab_to(browser, "[data-table=search] a", "n11")?;
    press(browser, ENTER)?;
    browser.sees("aside h2", "n11")
}

pub(super) fn the_colours_follow_the_system_and_the_switch(browser: &mut Chromium) -> Result<()> {
    for scheme in ["light", "dark"] {
        browser.prefer(scheme)?;
        ensure!(browser.is_dark()? == (scheme == "dark"), "the page is not {scheme}");
    }
    tab_to(browser, "button.theme", "")?;
    press(browser, ENTER)?;
    ensure!(!browser.is_dark()?, "the switch has no effect");
    browser.evaluate("window.isOld = true, location.reload()")?;
    within(HANG_GUARD, "the reload", || {
        ensure!(browser.evaluate("!window.isOld && !!document.querySelector('main')")? == true);
        Ok(())
    })?;
    ensure!(!browser.is_dark()?, "a reload forgets the switch");
    Ok(())
}
