//! The console's files, which the program carries in itself.

use axum::extract::Path;
use axum::http::{HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const JS: &str = "text/javascript; charset=utf-8";

macro_rules! files {
    ($($name:literal $kind:ident,)*) => {
        /// Names, types and contents.
        const FILES: &[(&str, &str, &str)] = &[$(($name, $kind, include_str!(concat!("console/", $name))),)*];
    };
}

files! {
    "index.html" HTML,
    "style.css" CSS,
    "main.js" JS,
    "dom.js" JS,
    "format.js" JS,
    "api.js" JS,
    "cluster.js" JS,
    "charts.js" JS,
    "plot.js" JS,
    "cuts.js" JS,
    "clocks.js" JS,
    "statements.js" JS,
    "plans.js" JS,
    "tables.js" JS,
    "sessions.js" JS,
    "shards.js" JS,
    "jobs.js" JS,
    "backups.js" JS,
    "standby.js" JS,
}

/// Nothing but what this node serves is loaded or run, whatever a page shows.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

const HEADERS: [(HeaderName, &str); 4] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-cache"),
];

fn serve(name: &str) -> Response {
    match FILES.iter().find(|(known, ..)| *known == name) {
        Some((_, kind, text)) => (HEADERS, [(header::CONTENT_TYPE, *kind)], *text).into_response(),
        None => (StatusCode::NOT_FOUND, "there is no such file\n").into_response(),
    }
}

/// `/`
pub(super) async fn index() -> Response {
    serve("index.html")
}

/// `/console/FILE`
pub(super) async fn file(Path(name): Path<String>) -> Response {
    serve(&name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_small_and_asks_nobody_else() {
        let bytes: usize = FILES.iter().map(|(.., text)| text.len()).sum();
        assert!(bytes < 300_000, "{bytes} bytes");
        for (name, _, text) in FILES {
            // Names of the SVG standard are no addresses that are asked.
            let text = text.replace("http://www.w3.org/2000/svg", "");
            assert!(!text.contains("http://") && !text.contains("https://"), "{name} names another host");
        }
    }

    /// Text reaches the page as text: nothing in the console makes elements of a string.
    #[test]
    fn no_text_becomes_markup() {
        for (name, _, text) in FILES {
            for way in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(", "srcdoc"] {
                assert!(!text.contains(way), "{name} uses {way}");
            }
        }
    }

    #[test]
    fn every_file_that_a_page_names_is_there() {
        let names = FILES.iter().flat_map(|(name, _, text)| {
            let is_file = |s: &&str| s.ends_with(".js") || s.ends_with(".css");
            text.split(['"', '\''])
                .filter(is_file)
                .map(move |file| (name, file.rsplit('/').next().unwrap_or(file)))
        });
        for (name, file) in names {
            assert!(FILES.iter().any(|(known, ..)| *known == file), "{name} names {file}");
        }
    }
}
