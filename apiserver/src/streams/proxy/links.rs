//! Rewrites the links of a proxied HTML page, so that they lead through the proxy. The page is streamed, and only the
//! value of one attribute is held at a time.

use async_compression::tokio::bufread::GzipDecoder;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use http::{StatusCode, header};
use http_body_util::BodyDataStream;
use hyper::body::Body;
use tokio_util::io::{ReaderStream, StreamReader};

use super::head::rewritten;
use crate::response::{BoxError, Response, streamed};

/// A link of more bytes stays as it is.
const LONGEST_LINK: usize = 8 * 1024;
/// The most bytes that are kept of the name of an element or attribute. The names that matter are shorter.
const LONGEST_NAME: usize = 16;
/// The elements whose content is no markup.
const RAW_TEXT: [&[u8]; 4] = [b"script", b"style", b"textarea", b"title"];

/// Rewrites the links if the response is a whole HTML page, plain or in gzip. The result is not compressed. `before`
/// and `own` are those of [`super::head::incoming`].
pub(super) fn through_proxy(response: Response, before: &str, own: [&str; 2]) -> Response {
    let text = |name| response.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let media = text(header::CONTENT_TYPE).split(';').next().unwrap_or_default().trim();
    let encoding = text(header::CONTENT_ENCODING);
    let gzip = encoding.eq_ignore_ascii_case("gzip");
    let whole = response.status() != StatusCode::PARTIAL_CONTENT && !response.body().is_end_stream();
    if !(media.eq_ignore_ascii_case("text/html") && whole && (gzip || encoding.is_empty())) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    parts.headers.remove(header::CONTENT_LENGTH);
    parts.headers.remove(header::CONTENT_ENCODING);
    let received = BodyDataStream::new(body).map_err(std::io::Error::other);
    let plain = if gzip {
        ReaderStream::new(GzipDecoder::new(StreamReader::new(received))).boxed()
    } else {
        received.boxed()
    };
    let mut page = Page::new(before, own);
    let pieces = plain.map(Some).chain(futures::stream::iter([None])).map(move |piece| match piece {
        Some(Ok(piece)) => Ok(Bytes::from(page.rewrite(&piece))),
        Some(Err(error)) => Err(BoxError::from(error)),
        None => Ok(Bytes::from(page.finish())),
    });
    Response::from_parts(parts, streamed(pieces))
}

/// Whether an attribute of an element is a URL.
fn is_link(element: &[u8], attribute: &[u8]) -> bool {
    matches!(
        (attribute, element),
        (b"href", b"a" | b"area" | b"base" | b"link")
            | (b"src", b"audio" | b"embed" | b"frame" | b"iframe" | b"img" | b"input")
            | (b"src", b"script" | b"source" | b"video")
            | (b"action", b"form")
            | (b"formaction", b"button" | b"input")
            | (b"cite", b"blockquote" | b"del" | b"ins" | b"q")
            | (b"longdesc", b"frame" | b"iframe" | b"img")
            | (b"usemap", b"img" | b"input" | b"object")
            | (b"classid" | b"codebase" | b"data", b"object")
            | (b"background", b"body")
            | (b"manifest", b"html")
            | (b"poster", b"video")
    )
}

/// The place in the markup; a subset of the states of the HTML standard's tokenizer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Text,
    /// In a comment or in raw text, which lasts until `Page::end`.
    Verbatim,
    TagName,
    BeforeAttribute,
    AttributeName,
    BeforeValue,
    /// With its quotation mark, if it has one.
    Value(Option<u8>),
}

/// A page that is being rewritten.
struct Page {
    before: String,
    own: [String; 2],
    state: State,
    element: Vec<u8>,
    attribute: Vec<u8>,
    /// The part of a link that has been read and not yet sent.
    link: Option<Vec<u8>>,
    /// What ends verbatim text, and as many of its last bytes.
    end: Vec<u8>,
    last: Vec<u8>,
}

impl Page {
    fn new(before: &str, own: [&str; 2]) -> Self {
        Self {
            before: before.to_owned(),
            own: own.map(str::to_owned),
            state: State::Text,
            element: Vec::new(),
            attribute: Vec::new(),
            link: None,
            end: Vec::new(),
            last: Vec::new(),
        }
    }

    /// Reads the next piece, and returns what can be sent.
    fn rewrite(&mut self, piece: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(piece.len());
        for &byte in piece {
            self.state = self.next(byte, &mut out);
            match &mut self.link {
                // An opening quotation mark is sent at once.
                Some(link) if self.state != State::Value(Some(byte)) => link.push(byte),
                _ => out.push(byte),
            }
            out.extend(self.link.take_if(|link| link.len() > LONGEST_LINK).unwrap_or_default());
        }
        out
    }

    /// The rest of a page that ends inside a link.
    fn finish(&mut self) -> Vec<u8> {
        self.link.take().unwrap_or_default()
    }

    /// The state after `byte`. A link that ends with it goes to `out`.
    fn next(&mut self, byte: u8, out: &mut Vec<u8>) -> State {
        let space = byte.is_ascii_whitespace();
        match self.state {
            State::Text | State::TagName if byte == b'<' => {
                self.element.clear();
                State::TagName
            }
            State::Text => State::Text,
            State::Verbatim => {
                self.last.push(byte.to_ascii_lowercase());
                if self.last.len() > self.end.len() {
                    self.last.remove(0);
                }
                if self.last == self.end { State::Text } else { State::Verbatim }
            }
            State::Value(Some(mark)) if byte == mark => self.end_value(State::BeforeAttribute, out),
            State::Value(None) if space => self.end_value(State::BeforeAttribute, out),
            State::Value(Some(_)) => self.state,
            State::TagName if self.element.is_empty() && !byte.is_ascii_alphabetic() && byte != b'!' => {
                State::Text
            }
            _ if byte == b'>' => {
                let raw = RAW_TEXT.contains(&self.element.as_slice());
                let next =
                    if raw { self.verbatim([&b"</"[..], &self.element].concat()) } else { State::Text };
                self.end_value(next, out)
            }
            State::Value(None) => self.state,
            State::BeforeValue if space => State::BeforeValue,
            State::BeforeValue => {
                self.link = is_link(&self.element, &self.attribute).then(Vec::new);
                State::Value(matches!(byte, b'"' | b'\'').then_some(byte))
            }
            _ if space || byte == b'/' => State::BeforeAttribute,
            State::TagName => {
                extend_name(&mut self.element, byte);
                self.attribute.clear();
                if self.element == b"!--" { self.verbatim(b"-->".to_vec()) } else { State::TagName }
            }
            State::BeforeAttribute | State::AttributeName if byte == b'=' => State::BeforeValue,
            State::BeforeAttribute | State::AttributeName => {
                if self.state == State::BeforeAttribute {
                    self.attribute.clear();
                }
                extend_name(&mut self.attribute, byte);
                State::AttributeName
            }
        }
    }

    fn verbatim(&mut self, end: Vec<u8>) -> State {
        self.end = end;
        self.last.clear();
        State::Verbatim
    }

    fn end_value(&mut self, next: State, out: &mut Vec<u8>) -> State {
        if let Some(link) = self.link.take() {
            let own = [self.own[0].as_str(), self.own[1].as_str()];
            let new = str::from_utf8(&link).ok().and_then(|link| rewritten(link, &self.before, own));
            out.extend(new.map_or(link, String::into_bytes));
        }
        next
    }
}

fn extend_name(name: &mut Vec<u8>, byte: u8) {
    if name.len() < LONGEST_NAME {
        name.push(byte.to_ascii_lowercase());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the result for every way to cut the page in two. `@` stands for the proxy's path, which is to be added.
    fn check(wanted: &str) {
        let original = wanted.replace('@', "");
        for cut in 0..=original.len() {
            let (first, second) = original.as_bytes().split_at(cut);
            let mut page = Page::new("/proxy", ["10.0.0.1:80", "api.example.org"]);
            let sent = [page.rewrite(first), page.rewrite(second), page.finish()].concat();
            assert_eq!(String::from_utf8(sent).unwrap(), wanted.replace('@', "/proxy"), "cut at {cut}");
        }
    }

    #[test]
    fn absolute_paths_in_links_get_the_path_of_the_proxy() {
        check(r#"<!DOCTYPE html><a href="@/a?b=1&amp;c">ä</a><IMG alt="x > y" SRC = '@/i.png'/>"#);
        check("<form method=post action=@/send><a download href=@/file class=x>");
        check(r#"1 < 2 <<script src="@/s.js"></script><!-- x ---><link href="@/">"#);
    }

    #[test]
    fn everything_else_stays() {
        check(r##"<a href="next"><a href="#top"><a href=""><a href="//example.org/x"><a href="/proxy/x">"##);
        check(r#"<a title="/x"><div href="/x"> href="/x" <a title='href="/x"'>"#);
        check(r#"<!-- > <a href="/x"> --><script>w('<a href="/x">')</SCRIPT><a href="@/x">"#);
        check(r#"<a href="/unfinished"#);
    }

    #[test]
    fn little_of_a_page_is_held() {
        let mut page = Page::new("/proxy", ["a", "b"]);
        let long = format!("<a href=\"/{}", "x".repeat(2 * LONGEST_LINK));
        assert_eq!(page.rewrite(long.as_bytes()), long.as_bytes());
        assert_eq!(page.rewrite(b"\"><a href=/x>"), b"\"><a href=/proxy/x>");
    }
}
