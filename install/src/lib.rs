//! Checks a machine, and installs, upgrades and removes the systemd units.
