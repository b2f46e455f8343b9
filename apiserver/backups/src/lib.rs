//! What the backup controller decides, as pure code.

/// The CustomResourceDefinition of BackupConfig, in YAML.
pub const DEFINITION: &str = include_str!("../backupconfigs.litek8s.dev.yaml");
