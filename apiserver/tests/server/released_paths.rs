//! Every public path of the released crate. This file stops compiling when one of them goes.

#![expect(unused_imports, reason = "that the paths resolve is the check")]

use litek8s_apiserver::{reviews, watch};

mod admission {
    use litek8s_apiserver::admission::Admission;
}

mod aggregation {
    use litek8s_apiserver::aggregation::Aggregation;
}

mod api {
    use litek8s_apiserver::api::{Api, Clock, SystemClock};
}

mod audit {
    use litek8s_apiserver::audit::{Audit, Settings, Source};
}

mod authentication {
    use litek8s_apiserver::authentication::{
        CONTROLLERS, Caller, InProcess, PeerCertificate, TermToken, authenticate, bearer,
    };
}

mod authorization {
    use litek8s_apiserver::authorization::{
        Attributes, Authorizer, Decision, Grant, PolicyRule, RBAC_GROUP, RoleRef, aggregate_cluster_roles,
    };
}

mod bootstrap {
    use litek8s_apiserver::bootstrap::{BootstrapError, api_service_address, ensure};
}

mod endpoints {
    use litek8s_apiserver::endpoints::{MAX_BODY, serve};
}

mod filters {
    use litek8s_apiserver::filters::Stack;
}

mod flow_control {
    use litek8s_apiserver::flow_control::FlowControl;
}

mod health {
    use litek8s_apiserver::health::Health;
}

mod join {
    use litek8s_apiserver::join::{
        CA_PATH, Join, NODE_PATH, Permanent, SERVER_TOKEN_USER, TokenCommand, open_token,
    };
}

mod kubeconfig {
    use litek8s_apiserver::kubeconfig::render;
}

mod metrics {
    use litek8s_apiserver::metrics::{ApiMetrics, Counted, KindLabels, RequestLabels};
}

mod options {
    use litek8s_apiserver::options::{ControllerOptions, GivenFlags, Heartbeat, Options};
}

mod pki {
    use litek8s_apiserver::pki::CertificateCommand;
}

mod registry {
    use litek8s_apiserver::registry::{
        CustomVersion, Document, Documents, GroupVersionTable, Registry, Served, Table,
    };
}

mod request {
    use litek8s_apiserver::request::{
        ANONYMOUS, AUTHENTICATED, Annotations, MASTERS, NODE_USER_PREFIX, NODES, Query, RELAY_PREFIX,
        RequestContext, RequestInfo, RequestInfoError, SNAPSHOT_PATH, UNAUTHENTICATED, UserInfo, Warnings,
    };
}

mod response {
    use litek8s_apiserver::response::{Body, BoxError, Failure, Response, full, streamed};
}

mod run {
    use litek8s_apiserver::run::{Access, OnLeader, Server, run};
}

mod server {
    use litek8s_apiserver::server::{
        Drain, Handler, ServingCertificate, TlsError, bind, inherited, serve, server_config,
    };
}

mod servers {
    use litek8s_apiserver::servers::{Live, SERVERS_PATH, Shared};
}

mod servers_command {
    use litek8s_apiserver::servers::command::{Asking, List, Remove, list, remove};
}

mod servers_encryption_command {
    use litek8s_apiserver::servers::encryption::command::{Change, SecretsEncrypt};
}

mod servers_recover {
    use litek8s_apiserver::servers::recover::{Recover, recover};
}

mod servers_snapshot {
    use litek8s_apiserver::servers::snapshot::{Restore, Save, Verify, restore, save, verify};
}

mod servers_witness {
    use litek8s_apiserver::servers::witness::{Options, run};
}

mod service_account {
    use litek8s_apiserver::service_account::{
        Bound, Claims, GROUP, ISSUER, Issuer, IssuerError, KubernetesClaims, Reference, TokenError,
        USER_PREFIX, Verified, open_issuer, user,
    };
}

mod strategy {
    use litek8s_apiserver::strategy::{Change, Strategy, WriteContext};
}

mod streams {
    use litek8s_apiserver::streams::Streams;
}

mod version {
    use litek8s_apiserver::version::{KUBERNETES, document, git_version};
}
