//! End-to-end tests with the real kubectl, real packets and real crashes. They need root, and `make tools` for kubectl.

#[path = "e2e/agent_watches.rs"]
mod agent_watches;
#[path = "e2e/announcements.rs"]
mod announcements;
#[path = "e2e/api_vip.rs"]
mod api_vip;
#[path = "e2e/bad_input.rs"]
mod bad_input;
#[path = "e2e/by_hand.rs"]
mod by_hand;
#[path = "e2e/chart.rs"]
mod chart;
#[path = "e2e/chart_mesh.rs"]
mod chart_mesh;
#[path = "e2e/chart_permissions.rs"]
mod chart_permissions;
#[path = "e2e/chart_pods.rs"]
mod chart_pods;
#[path = "e2e/clients.rs"]
mod clients;
#[path = "e2e/clocks.rs"]
mod clocks;
#[path = "e2e/component_flags.rs"]
mod component_flags;
#[path = "e2e/configuration.rs"]
mod configuration;
#[path = "e2e/connections.rs"]
mod connections;
#[path = "e2e/containers.rs"]
mod containers;
#[path = "e2e/corpus.rs"]
mod corpus;
#[path = "e2e/crash.rs"]
mod crash;
#[path = "e2e/csi.rs"]
mod csi;
#[path = "e2e/detection.rs"]
mod detection;
#[path = "e2e/dev_ci.rs"]
mod dev_ci;
#[path = "e2e/dev_cluster.rs"]
mod dev_cluster;
#[path = "e2e/dev_images.rs"]
mod dev_images;
#[path = "e2e/dev_installer.rs"]
mod dev_installer;
#[path = "e2e/dev_lines.rs"]
mod dev_lines;
#[path = "e2e/dev_nodes.rs"]
mod dev_nodes;
#[path = "e2e/dev_servers.rs"]
mod dev_servers;
#[path = "e2e/disks.rs"]
mod disks;
#[path = "e2e/dns.rs"]
mod dns;
#[path = "e2e/doctor.rs"]
mod doctor;
#[path = "e2e/drain.rs"]
mod drain;
#[path = "e2e/durability.rs"]
mod durability;
#[path = "e2e/egress.rs"]
mod egress;
#[path = "e2e/egress_required.rs"]
mod egress_required;
#[path = "e2e/failover.rs"]
mod failover;
#[path = "e2e/failures.rs"]
mod failures;
#[path = "e2e/forwarding.rs"]
mod forwarding;
#[path = "e2e/gateways.rs"]
mod gateways;
#[path = "e2e/hand_over.rs"]
mod hand_over;
#[path = "e2e/hardening.rs"]
mod hardening;
#[path = "e2e/homes.rs"]
mod homes;
#[path = "e2e/hosts.rs"]
mod hosts;
#[path = "e2e/identity.rs"]
mod identity;
#[path = "e2e/image.rs"]
mod image;
#[path = "e2e/ingress.rs"]
mod ingress;
#[path = "e2e/ipv6.rs"]
mod ipv6;
#[path = "e2e/kubectl_read.rs"]
mod kubectl_read;
#[path = "e2e/kubectl_write.rs"]
mod kubectl_write;
#[path = "e2e/leaks.rs"]
mod leaks;
#[path = "e2e/lean_hosts.rs"]
mod lean_hosts;
#[path = "e2e/lost_machine.rs"]
mod lost_machine;
#[path = "e2e/machines.rs"]
mod machines;
#[path = "e2e/manifests.rs"]
mod manifests;
#[path = "e2e/mdns.rs"]
mod mdns;
#[path = "e2e/mesh.rs"]
mod mesh;
#[path = "e2e/mesh_gateways.rs"]
mod mesh_gateways;
#[path = "e2e/migration.rs"]
mod migration;
#[path = "e2e/mistakes.rs"]
mod mistakes;
#[path = "e2e/nemesis.rs"]
mod nemesis;
#[path = "e2e/node_death.rs"]
mod node_death;
#[path = "e2e/notifications.rs"]
mod notifications;
#[path = "e2e/oidc.rs"]
mod oidc;
#[path = "e2e/open_connections.rs"]
mod open_connections;
#[path = "e2e/other_load_balancer.rs"]
mod other_load_balancer;
#[path = "e2e/outages.rs"]
mod outages;
#[path = "e2e/paths.rs"]
mod paths;
#[path = "e2e/placement.rs"]
mod placement;
#[path = "e2e/pod_backends.rs"]
mod pod_backends;
#[path = "e2e/pod_images.rs"]
mod pod_images;
#[path = "e2e/pods.rs"]
mod pods;
#[path = "e2e/policy.rs"]
mod policy;
#[path = "e2e/query.rs"]
mod query;
#[path = "e2e/questions.rs"]
mod questions;
#[path = "e2e/releases.rs"]
mod releases;
#[path = "e2e/reloads.rs"]
mod reloads;
#[path = "e2e/repair.rs"]
mod repair;
#[path = "e2e/scale.rs"]
mod scale;
#[path = "e2e/server_addresses.rs"]
mod server_addresses;
#[path = "e2e/server_metrics.rs"]
mod server_metrics;
#[path = "e2e/services.rs"]
mod services;
#[path = "e2e/shared_cluster.rs"]
mod shared_cluster;
#[path = "e2e/sharing.rs"]
mod sharing;
#[path = "e2e/sites.rs"]
mod sites;
#[path = "e2e/soak.rs"]
mod soak;
#[path = "e2e/stall.rs"]
mod stall;
#[path = "e2e/strangers.rs"]
mod strangers;
#[path = "e2e/ui.rs"]
mod ui;
#[path = "e2e/underlays.rs"]
mod underlays;
#[path = "e2e/upgrade.rs"]
mod upgrade;
#[path = "e2e/vips.rs"]
mod vips;
#[path = "e2e/workloads.rs"]
mod workloads;
