//! The released form of the file, and what happens to it on its way through editors and password managers.

use super::*;

const RELEASED: &str = include_str!("../../../../compat/releases/recovery-file.yaml");

fn read(bytes: &[u8]) -> Result<RecoveryFile> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(DEFAULT_PATH);
    std::fs::write(&path, bytes).unwrap();
    RecoveryFile::read(&path)
}

#[test]
fn the_released_file_is_read_whole_and_written_alike() {
    let file = read(RELEASED.as_bytes()).unwrap();
    assert_eq!(passphrase_in(&file.secret).unwrap(), "placeholder plüm 🌍");
    assert_eq!(file.secret["SSH_PRIVATE_KEY"], "placeholder\nfor a key");
    let settings = |text: &str| text.split_once("\nversion:").unwrap().1.to_owned();
    assert_eq!(settings(&file.to_text()), settings(RELEASED));
}

#[test]
fn it_is_the_same_in_every_encoding_and_with_any_line_ends() {
    let expected = read(RELEASED.as_bytes()).unwrap();
    let windows = format!("{}{}", text::BOM, RELEASED.replace('\n', "\r\n"));
    let little = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
    let big = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_be_bytes));
    for bytes in [windows.as_bytes(), &little, &big] {
        assert!(read(bytes).unwrap() == expected);
    }
}

#[test]
fn a_wrong_file_is_refused_without_showing_its_content() {
    for (text, expected) in [
        ("", "it is empty"),
        ("placeholder\n", "must be the file that"),
        ("apiVersion: v1\nkind: Config\ntoken: placeholder\n", "must be the file that"),
        (RELEASED.replace("version: 1", "version: 2").as_str(), "use a newer release"),
        (&RELEASED[..RELEASED.find("for a key").unwrap()], "must be the file that"),
        (&RELEASED[..RELEASED.find("  SSH_PRIVATE_KEY").unwrap()], "SSH_PRIVATE_KEY is missing"),
    ] {
        let message = format!("{:#}", read(text.as_bytes()).err().unwrap());
        assert!(message.contains(expected) && !message.contains("placeholder"), "{text:?}: {message}");
    }
}

#[test]
fn a_misspelt_key_is_found_and_the_file_still_opens() {
    assert!(unknown_keys(RELEASED).is_empty());
    let misspelt = format!("{RELEASED}earlierPasphrases: [a]\n");
    assert_eq!(unknown_keys(&misspelt), [misspelt.lines().count()]);
    assert!(read(misspelt.as_bytes()).is_ok());
}

#[test]
fn a_second_repository_is_added_below_the_released_keys() {
    let mut file = read(RELEASED.as_bytes()).unwrap();
    let (alone, secret) = (file.to_text(), [(PASSWORD_KEY.to_owned(), "other".to_owned())].into());
    file.copy = Some(RecoveryPlace { location: "/copies".to_owned(), node: Some("pi".to_owned()), secret });
    let text = file.to_text();
    assert!(text.starts_with(&alone) && unknown_keys(&text).is_empty());
    assert!(read(text.as_bytes()).unwrap() == file && file.places().len() == 2);
}
