//! After a repair the next backup can be restored, and older backups lose only what the damage itself has destroyed.

mod long {
    use std::cell::Cell;

    use litek8s_protocol::backup::{Damage, Repair};

    use crate::{DESCRIBE, Fixture};

    /// `photo` fills almost all of the largest pack, and `note` is in that pack too.
    const FILES: &str = "echo first > note; head -c 400K /dev/urandom > photo; head -c 1K /dev/urandom > zzz";
    const LARGEST: &str = "$(ls -S ../repository/data/*/* | head -1)";

    fn overwrite(file: &str, offset: &str) -> String {
        format!("file={file}; echo damage | dd of=$file bs=1 seek=$(({offset})) conv=notrunc")
    }

    impl Fixture {
        fn repair(&self, packs: &[String], is_folder: bool) -> Option<Damage> {
            let (mut request, folder) = (Repair::default(), self.path("repository"));
            (request.read_data, request.packs) = (Some("100%".to_owned()), packs.to_vec());
            self.restic
                .repair(&request, is_folder.then_some(&*folder), &folder.join("damaged"), &|_| {})
                .unwrap()
        }

        fn file_in(&self, snapshot: &str, name: &str) -> String {
            self.shell(&format!("restic --no-cache -q dump {snapshot} /litek8s/claims/shop/data/{name}"))
        }
    }

    #[test]
    fn each_kind_of_damage_is_gone_after_a_repair_and_a_backup() {
        for damage in [
            overwrite(LARGEST, "200000"),
            overwrite(LARGEST, "$(stat -c %s $file) - 30"),
            format!("truncate -s -100 {LARGEST}"),
            format!("truncate -s 200000 {LARGEST}"),
            format!("rm {LARGEST}"),
            format!(
                "{}; {}",
                overwrite(LARGEST, "200000"),
                overwrite("$(ls ../repository/index/* | head -1)", "20")
            ),
        ] {
            println!("{damage}");
            let fixture = Fixture::new(FILES);
            fixture.back_up(&mut |_| {}).unwrap();
            fixture.shell(&damage);
            fixture.restic.check(Some("100%")).unwrap_err();
            let left = fixture.repair(&[], true);
            assert!(
                left.as_ref().is_none_or(|it| it.packs.is_empty() && !it.snapshots.is_empty()),
                "{left:?}"
            );
            fixture.back_up(&mut |_| {}).unwrap();
            assert_eq!(fixture.restored(), fixture.shell(DESCRIBE));
            fixture.restic.check(Some("100%")).unwrap();
        }
    }

    /// A later backup has other directories, so it cannot complete the earlier one.
    #[test]
    fn damaged_directories_spoil_no_later_backup() {
        let fixture = Fixture::new(FILES);
        fixture.back_up(&mut |_| {}).unwrap();
        fixture.shell(&format!(
            "for pack in $(ls -S ../repository/data/*/* | tail -n +2); do {}; done",
            overwrite("$pack", "20")
        ));
        let left = fixture.repair(&[], true).unwrap();
        assert!(left.packs.is_empty() && left.snapshots.len() == 2, "{left:?}");
        fixture.back_up(&mut |_| {}).unwrap();
        assert_eq!(fixture.restored(), fixture.shell(DESCRIBE));
        fixture.restic.forget(&left.snapshots).unwrap();
        fixture.restic.check(Some("100%")).unwrap();
    }

    /// The leader relies on this to read every pack once, with subsets of different sizes.
    #[test]
    fn a_subset_consists_of_the_packs_with_certain_first_bytes() {
        let fixture = Fixture::new(FILES);
        fixture.back_up(&mut |_| {}).unwrap();
        let pack = fixture.shell(&format!("{}; basename $file", overwrite(LARGEST, "200000")));
        let byte = u16::from_str_radix(&pack[..2], 16).unwrap();
        for subsets in [2, 256] {
            let check = |byte: u16| fixture.restic.check(Some(&format!("{}/{subsets}", byte % subsets + 1)));
            assert!(check(byte).is_err() && check(byte + 1).is_ok());
        }
    }

    #[test]
    fn an_append_only_repository_is_left_as_it_is_and_its_damage_stays_reported() {
        for damage in [overwrite(LARGEST, "200000"), format!("rm {LARGEST}")] {
            let (fixture, mut request) = (Fixture::new(FILES), Repair::default());
            fixture.back_up(&mut |_| {}).unwrap();
            let files = "find ../repository -type f | sort";
            let before = fixture.shell(&format!("{damage}; {files}"));
            (request.read_data, request.append_only) = (Some("100%".to_owned()), true);
            let left =
                fixture.restic.repair(&request, None, &fixture.path("damaged"), &|_| {}).unwrap().unwrap();
            assert!(left.packs.len() == 1 && left.message.contains("append-only"), "{left:?}");
            assert_eq!(fixture.shell(files), before);
        }
    }

    #[test]
    fn a_repair_reports_its_progress() {
        let fixture = Fixture::new(FILES);
        fixture.back_up(&mut |_| {}).unwrap();
        let (mut request, most) = (Repair::default(), Cell::new(0));
        request.read_data = Some("100%".to_owned());
        let progress = |done: u64| most.set(done.max(most.get()));
        assert_eq!(fixture.restic.repair(&request, None, &fixture.path("damaged"), &progress), Ok(None));
        assert!(most.get() > 0);
    }

    #[test]
    fn only_the_backups_with_a_lost_file_stay_damaged_and_keep_their_other_files() {
        let fixture = Fixture::new(FILES);
        let first = fixture.back_up(&mut |_| {}).unwrap().snapshot;
        fixture.shell("rm photo; echo second > note");
        let second = fixture.back_up(&mut |_| {}).unwrap().snapshot;
        let original = fixture.shell(&format!("{}; md5sum < $file", overwrite(LARGEST, "200000")));
        let failure = fixture.restic.check(Some("100%")).unwrap_err();
        assert!(failure.message.ends_with("data of shop/data"), "{failure}");

        let left = fixture.repair(&[], true).unwrap();
        let has = |id: &str| left.snapshots.iter().any(|it| it.starts_with(id));
        assert!(
            left.packs.is_empty() && left.snapshots.len() == 2 && has(&first) && !has(&second),
            "{left:?}"
        );
        assert_eq!(fixture.file_in(&first, "note"), "first\n");
        assert_eq!(fixture.restored(), fixture.shell(DESCRIBE));
        assert_eq!(fixture.shell("cat ../repository/damaged/pack-* | md5sum"), original);
        fixture.restic.forget(&left.snapshots).unwrap();
        assert_eq!(fixture.repair(&[], true), None);
    }

    #[test]
    fn a_remote_pack_is_replaced_or_else_reported_until_it_is_intact() {
        let fixture = Fixture::new(FILES);
        fixture.back_up(&mut |_| {}).unwrap();
        let pack =
            fixture.shell(&format!("cp {LARGEST} ../copy; {}; echo -n $file", overwrite(LARGEST, "200000")));
        let left = fixture.repair(&[], false).unwrap();
        if fixture.restic.version().unwrap() >= (0, 17) {
            assert!(left.packs.is_empty() && left.snapshots.len() == 2, "{left:?}");
            return;
        }
        assert!(pack.ends_with(&left.packs.concat()) && left.message.contains("restic 0.17"), "{left:?}");
        assert_eq!((left.packs.len(), fixture.repair(&left.packs, false)), (1, Some(left.clone())));
        fixture.shell(&format!("cp ../copy {pack}"));
        assert_eq!(fixture.repair(&left.packs, false), None);
    }
}
