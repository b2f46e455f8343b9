//! Cuts the objects out of a list or a watch event without decoding them, so that each is decoded on its own. Pure.

/// The object of a watch event, whose only other field is a word.
pub(super) fn object(event: &str) -> Option<&str> {
    let fields = event.trim().strip_prefix('{')?.strip_suffix('}')?;
    fields.get(fields.find('{')?..=fields.rfind('}')?)
}

/// The type and the `resourceVersion` of a watch event, if they come first, as a litek8s server writes them for most
/// kinds. The rest is then read only once.
pub(super) fn head(event: &str) -> Option<(&str, &str)> {
    let (type_, rest) = event.strip_prefix(r#"{"type":""#)?.split_once('"')?;
    let (scalars, nested) = rest.strip_prefix(r#","object":{"#)?.split_once('{')?;
    let metadata = scalars.ends_with(r#","metadata":"#).then_some(nested)?;
    Some((type_, metadata.strip_prefix(r#""resourceVersion":""#)?.split_once('"')?.0))
}

/// The items of a list in valid JSON, which are the only array among its fields.
pub(super) fn items(json: &str) -> Vec<&str> {
    let enclosing = b"{[".as_slice();
    let (mut objects, mut open, mut start) = (Vec::new(), Vec::new(), 0);
    let (mut in_string, mut escaped) = (false, false);
    for (index, byte) in json.bytes().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => in_string = !in_string,
            _ if in_string => {}
            b'{' | b'[' => {
                if open == enclosing {
                    start = index;
                }
                open.push(byte);
            }
            b'}' | b']' => {
                let closed = open.pop();
                if closed == Some(b'{') && open == enclosing {
                    objects.push(&json[start..=index]);
                }
            }
            _ => {}
        }
    }
    objects
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_objects_own_version_is_taken_from_the_head() {
        let event = |fields: &str| format!(r#"{{"type":"ADDED","object":{{"kind":"A",{fields}}}}}"#);
        let own = r#""metadata":{"resourceVersion":"7","name":"a"}"#;
        assert_eq!(head(&event(own)), Some(("ADDED", "7")));
        for other in [
            format!(r#""data":{{"a":1,{own}}}"#),
            format!(r#""data":[{{"a":1,{own}}}]"#),
            format!(r#""a,\{own}"#),
            r#""metadata":{"name":"a","resourceVersion":"7"}"#.to_owned(),
        ] {
            assert_eq!(head(&event(&other)), None, "{other}");
        }
    }

    #[test]
    fn brackets_in_strings_and_in_other_fields_do_not_count() {
        let (first, second) = (r#"{"a":"}\"]\\","b":[{"c":"ü"}]}"#, "{ }");
        let list =
            format!(r#"{{"metadata":{{"shard":{{}}}},"items":[{first} , null, {second}],"kind":"[{{"}}"#);
        assert_eq!(items(&list), [first, second]);
        assert!(items(r#"{"items":null}"#).is_empty());
        assert_eq!(object(&format!(r#"{{"object":{first},"type":"ADDED"}}"#)), Some(first));
        assert_eq!(object(&format!("{{\"type\":\"ADDED\",\"object\":{first}}}\n")), Some(first));
        assert_eq!(object(r#"{"type":"ADDED"}"#), None);
    }
}
