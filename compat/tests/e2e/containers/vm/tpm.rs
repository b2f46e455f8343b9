//! The node's key in the virtual machine's TPM, which is swtpm.

use std::fs::OpenOptions;
use std::io::{Read, Write};

use anyhow::{Result, ensure};

use crate::containers::NODE;
use crate::containers::saved_secrets::{
    a_lost_key_is_replaced, await_secret, await_status, boot_without_server, start_pod,
};

/// `TPM2_Clear` with the empty password of the lockout hierarchy (TPM 2.0 Library, part 3, section 24.6).
const CLEAR: &[u8] = b"\x80\x02\0\0\0\x1b\0\0\x01\x26\x40\0\0\x0a\0\0\0\x09\x40\0\0\x09\0\0\0\0\0";

#[tokio::test]
async fn the_tpm_seals_the_key_and_clearing_it_loses_nothing() -> Result<()> {
    // It fails outside of the virtual machine, so no real TPM is cleared.
    let cluster = super::cluster("tpm").await?;
    let sealed = "node-1 no Secret sealed by the TPM";
    start_pod(&cluster, &NODE)?;
    await_status(&cluster, sealed)?;
    boot_without_server(&cluster).await?;
    await_secret(&cluster, &NODE)?;

    let mut tpm = OpenOptions::new().read(true).write(true).open("/dev/tpmrm0")?;
    let mut response = [0xff; 64];
    tpm.write_all(CLEAR)?;
    ensure!(tpm.read(&mut response)? >= 10 && response[6..10] == [0; 4], "the TPM answered {response:x?}");
    a_lost_key_is_replaced(&cluster, "may have been cleared").await?;
    cluster.lab.revive_server().await?;
    await_status(&cluster, sealed)?;
    cluster.passed()
}
