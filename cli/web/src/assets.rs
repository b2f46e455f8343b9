//! The files of `page/`, compiled into the binary. Nothing is read from disk.

macro_rules! files {
    ($($path:literal),* $(,)?) => {
        &[$(($path, include_str!(concat!("../page/", $path)))),*]
    };
}

const FILES: &[(&str, &str)] = files![
    "api.js",
    "chain.js",
    "chart.js",
    "commands.js",
    "details.js",
    "dom.js",
    "findings.js",
    "format.js",
    "hidden.js",
    "icon.svg",
    "index.html",
    "knowledge.js",
    "links.js",
    "main.js",
    "manifest.js",
    "mesh/layout.js",
    "mesh/links.js",
    "mesh/nodes.js",
    "mesh/pairs.js",
    "mesh/panel.js",
    "metrics.js",
    "parts.js",
    "redraw.js",
    "route.js",
    "secret.js",
    "selection.js",
    "style/base.css",
    "style/mesh.css",
    "style/parts.css",
    "style/views.css",
    "table.js",
    "views/doctor.js",
    "views/drops.js",
    "views/log-search.js",
    "views/logs.js",
    "views/mesh.js",
    "views/network.js",
    "views/nodes.js",
    "views/object.js",
    "views/policy.js",
    "views/public-ports.js",
    "views/query.js",
    "views/restore-points.js",
    "views/search.js",
    "views/services.js",
    "views/tiles.js",
    "views/vips.js",
    "views/volumes.js",
    "views/workload-panel.js",
    "views/workloads.js",
];

const CONTENT_TYPES: [(&str, &str); 4] = [
    (".html", "text/html; charset=utf-8"),
    (".css", "text/css; charset=utf-8"),
    (".js", "text/javascript; charset=utf-8"),
    (".svg", "image/svg+xml"),
];

/// The content type and the text of the file at the path of a URL.
pub(crate) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    let wanted = if path == "/" { "index.html" } else { path.strip_prefix('/')? };
    let &(_, text) = FILES.iter().find(|(name, _)| *name == wanted)?;
    let &(_, content_type) = CONTENT_TYPES.iter().find(|(suffix, _)| wanted.ends_with(suffix))?;
    Some((content_type, text))
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::*;

    fn files_below(path: &Path) -> Vec<PathBuf> {
        match path.read_dir() {
            Ok(entries) => entries.flat_map(|entry| files_below(&entry.unwrap().path())).collect(),
            Err(_) => vec![path.to_owned()],
        }
    }

    #[test]
    fn every_file_of_the_page_is_served_and_no_other() {
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/page");
        let files = files_below(Path::new(root));
        assert_eq!(files.len(), FILES.len(), "{files:?}");
        for file in files {
            assert!(find(file.to_str().unwrap().strip_prefix(root).unwrap()).is_some(), "{file:?}");
        }
        assert_eq!(find("/"), find("/index.html"));
        assert_eq!(find("/../Cargo.toml"), None);
    }

    /// Browsers without Trusted Types do not enforce the first part.
    #[test]
    fn no_file_parses_markup_or_names_another_host() {
        for (name, text) in FILES {
            let text = text.replace("http://www.w3.org/2000/svg", "");
            for banned in
                ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "DOMParser", "://"]
            {
                assert!(!text.contains(banned), "{name} has {banned}");
            }
        }
    }
}
