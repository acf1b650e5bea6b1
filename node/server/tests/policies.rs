//! IAM policies and routers of earlier releases exclude each other.

use crate::common::{Cluster, TestClient, find, refusal};
use evenkeel_policy::{Holder, StoredPolicy};
use evenkeel_quic::{Role, SERVER_NAME};
use evenkeel_wire::RefusalCode;
use evenkeel_wire::message::{ChangeSecurity, Hello};
use std::sync::atomic::AtomicBool;

const OLD_HELLO: Hello = Hello { cluster: None, version_min: 2, version_max: 4, incarnation: 1 };

async fn alternate(router: TestClient, port: u16) {
    let (lane, _) = router.open(port, SERVER_NAME).await;
    router.create_table(&lane, "ports").await;
    let holder = Holder::Table("ports".to_owned());
    let name = holder.row_name(find(&router, &lane, "ports", true).await.unwrap().table);
    let document = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "*", "Resource": "*"}}"#;
    let value = Some(StoredPolicy { holder, is_enforced: true, document: document.to_owned() }.encode());
    let put = ChangeSecurity { name, value, expected_revision: None };
    assert_eq!(refusal(&router.call(&lane, &put).await), None);

    let (old, _) = router.open(port, SERVER_NAME).await;
    assert_eq!(router.until(&old, &OLD_HELLO, refusal).await, RefusalCode::Mismatch);
    assert_eq!(refusal(&router.call(&lane, &ChangeSecurity { value: None, ..put.clone() }).await), None);
    router.until(&old, &OLD_HELLO, |response| refusal(response).is_none().then_some(())).await;
    assert_eq!(refusal(&router.call(&lane, &put).await), Some(RefusalCode::Invalid));
}

#[test]
fn a_cluster_has_either_policies_or_old_routers() {
    let cluster = Cluster::new();
    let (node, port) =
        (evenkeel_node::start(cluster.node(""), &AtomicBool::new(false)).unwrap(), cluster.port);
    cluster.call_as(Role::Router, move |router| alternate(router, port));
    node.stop().unwrap();
}
