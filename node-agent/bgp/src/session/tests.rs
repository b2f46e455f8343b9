//! Sessions against bytes that are written from the RFCs, and against arbitrary ones.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::config::{Attributes, Community, Password};

const FOUR_BYTE_AS: [u8; 6] = [65, 4, 0, 0, 0xfc, 0];

/// The router is in AS 64512, and we are in 4200000000 (`fa56ea00`).
fn peer() -> Peer {
    let peer = Peer::new("192.0.2.254:179".parse().unwrap(), 64_512, 4_200_000_000, [10, 0, 0, 1].into());
    Peer { hold_time: 9, restart_time: 120, ..peer }
}

fn frame(kind: u8, body: &[u8]) -> Vec<u8> {
    [&[0xff; 16][..], &u16::try_from(19 + body.len()).unwrap().to_be_bytes(), &[kind], body].concat()
}

fn open(capabilities: &[u8]) -> Vec<u8> {
    let length = u8::try_from(capabilities.len()).unwrap();
    frame(1, &[&[4, 0xfc, 0, 0, 90, 192, 0, 2, 254, length + 2, 2, length][..], capabilities].concat())
}

/// Takes the output: type and body of each message, in hexadecimal.
fn sent(session: &mut Session<'_>) -> Vec<String> {
    let mut messages = Vec::new();
    while let Some((_, length)) = message::read(session.output()).unwrap() {
        messages.push(session.output()[18..length].iter().map(|byte| format!("{byte:02x}")).collect());
        session.consume_output(length);
    }
    assert!(session.output().is_empty());
    messages
}

fn hex(spaced: &str) -> String {
    spaced.replace(' ', "")
}

fn start(peer: &Peer, now: Instant) -> Session<'_> {
    Session::new(peer, [192, 0, 2, 1].into(), true, now)
}

fn established<'a>(peer: &'a Peer, capabilities: &[u8], now: Instant) -> Session<'a> {
    let mut session = start(peer, now);
    for byte in [open(capabilities), frame(4, &[])].concat() {
        assert_eq!(session.established(), None);
        session.receive(&[byte], now).unwrap();
    }
    assert_eq!(sent(&mut session).len(), 2);
    session
}

fn routes(communities: &[&str]) -> Routes {
    let communities = communities.iter().map(|text| Community::parse(text).unwrap()).collect();
    [([203, 0, 113, 10].into(), Attributes { metric: 7, local_preference: None, communities })].into()
}

#[test]
fn the_open_offers_graceful_restart_but_not_over_a_notification() {
    let expected = "01 04 5ba0 0009 c0000201 18 0216 010400010001 0200 4104fa56ea00 4006 8078 00010180";
    assert_eq!(sent(&mut start(&peer(), Instant::now())), [hex(expected)]);
    for (capabilities, time) in [(&[64u8, 2, 0, 0][..], 120), (&[][..], 0)] {
        assert_eq!(
            established(&peer(), capabilities, Instant::now()).established().unwrap().restart_time,
            time
        );
    }
}

#[test]
fn routes_come_before_the_end_of_rib_and_then_only_on_a_change_or_request() {
    let (peer, now, routes) = (peer(), Instant::now(), routes(&["64512:100"]));
    let mut session = established(&peer, &FOUR_BYTE_AS, now);
    let route = hex(
        "02 0000 0023 40010100 4002060201fa56ea00 400304c0000201 80040400000007 d0080004fc000064 20cb00710a",
    );
    session.advertise(&routes);
    assert_eq!(sent(&mut session), [route.clone(), hex("02 0000 0000")]);
    session.advertise(&routes);
    assert!(session.output().is_empty());
    session.receive(&frame(5, &[0, 1, 0, 1]), now).unwrap();
    session.advertise(&routes);
    assert_eq!(sent(&mut session), [route]);
    session.advertise(&Routes::new());
    assert_eq!(sent(&mut session), [hex("02 0005 20cb00710a 0000")]);
}

#[test]
fn a_router_without_four_byte_numbers_gets_ours_in_as4_path() {
    let peer = peer();
    let mut session = established(&peer, &[], Instant::now());
    session.advertise(&routes(&["1:2:3"; 32]));
    let update = sent(&mut session).remove(0);
    for attribute in ["400204 0201 5ba0", "c01106 0201 fa56ea00", "d0200180 000000010000000200000003"] {
        assert!(update.contains(&hex(attribute)), "{attribute} in {update}");
    }
}

#[test]
fn each_error_has_its_reason_and_notification() {
    let peer = peer();
    for (input, reason, notification) in [
        (open(&[65, 4, 0, 1, 0, 0]), "WrongPeerAS", "030202"),
        (open(&[1, 4, 0, 2, 0, 1]), "FamilyNotEnabled", "030207"),
        (frame(3, &[2, 2]), "WrongLocalAS", ""),
        (frame(3, &[6, 1]), "Notification", ""),
        (b"SSH-2.0-OpenSSH_9.2p1\r\n".to_vec(), "MalformedMessage", "030101"),
        (frame(2, &[0; 5000]), "MalformedMessage", "030102139b"),
        (frame(9, &[]), "MalformedMessage", "03010309"),
        (frame(2, &[0; 4]), "MalformedMessage", "030500"),
    ] {
        let mut session = start(&peer, Instant::now());
        assert_eq!(session.receive(&input, Instant::now()).unwrap_err().reason(), reason);
        assert_eq!(sent(&mut session)[1..].concat(), notification, "{reason}");
    }
}

#[test]
fn keepalives_are_sent_until_the_hold_timer_expires() {
    let (peer, now) = (peer(), Instant::now());
    let at = |seconds| now + Duration::from_secs(seconds);
    let mut session = established(&peer, &[], now);
    assert_eq!(session.tick(at(3)), Ok(Some(at(6))));
    session.receive(&frame(4, &[]), at(4)).unwrap();
    assert_eq!(session.tick(at(12)), Ok(Some(at(13))));
    assert_eq!(session.tick(at(13)), Err(Failure::HoldTimerExpired));
    assert_eq!(sent(&mut session), ["04", "030400"]);
}

#[test]
fn a_router_that_sends_a_table_and_never_reads_costs_no_memory() {
    let (peer, now, routes) = (peer(), Instant::now(), routes(&[]));
    let mut session = established(&peer, &FOUR_BYTE_AS, now);
    let input = [frame(2, &[0xaa; 4000]), frame(5, &[0, 1, 0, 1])].concat();
    for round in 0..20_000 {
        let now = now + Duration::from_millis(round * 10);
        session.receive(&input, now).unwrap();
        session.advertise(&routes);
        session.tick(now).unwrap();
    }
    assert!(session.input.capacity() + session.output.capacity() < 3 * message::MAX_LENGTH);
    assert!(session.established().unwrap().receives_table);
}

#[test]
fn a_password_loses_its_line_end_and_is_never_shown() {
    assert_eq!(Password::new(b"secret\n"), Password::new(b"secret"));
    assert_eq!([Password::new(b"\n"), Password::new(&[b'x'; 81])], [None, None]);
    assert_eq!(format!("{:?}", Password::new(b"secret").unwrap()), "Password(..)");
}

fn arbitrary_message() -> impl Strategy<Value = Vec<u8>> {
    let bytes = |most| vec(prop_oneof![any::<u8>(), 0..6u8], 0..most);
    let capability =
        (prop_oneof![0..10u8, 64..75u8], bytes(16usize), 0..2u8).prop_map(|(code, value, excess)| {
            [vec![code, u8::try_from(value.len()).unwrap() + excess], value].concat()
        });
    prop_oneof![
        bytes(60),
        bytes(60).prop_map(|rest| [vec![0xff; 16], rest].concat()),
        (0..7u8, bytes(60)).prop_map(|(kind, body)| frame(kind, &body)),
        vec(capability, 0..8).prop_map(|capabilities| open(&capabilities.concat())),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    fn any_input_has_the_same_result_however_it_is_split(
        messages in vec(arbitrary_message(), 1..4),
        is_established in any::<bool>(),
        size in 1..40usize,
    ) {
        let (peer, now, input) = (peer(), Instant::now(), messages.concat());
        let [whole, split] = [usize::MAX, size].map(|size| {
            let mut session = if is_established { established(&peer, &[], now) } else { start(&peer, now) };
            let result = input.chunks(size).try_for_each(|chunk| session.receive(chunk, now));
            (result, sent(&mut session))
        });
        prop_assert_eq!(whole, split);
    }
}
