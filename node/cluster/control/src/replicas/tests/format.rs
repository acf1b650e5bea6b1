//! The stored form of a global table's row. It is derived from Rust names, and regions of different releases exchange it.

use evenkeel_model::catalogue::global::{
    Capacity, Descriptor, Fault, FaultKind, GlobalTableRow, Link, Member, MemberState, Overrides,
    Verification,
};
use evenkeel_model::catalogue::{Rates, TableClass, TableRow, Throughput, schema};
use evenkeel_model::{Attribute, AttributeValue, TableId, Timestamp};

const STORED: &str = "{pk:'global' sk:'orders' value:{applied:0 delivered:0 \
    descriptor:{epoch:0 has_sse:false history:[9] id:[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 2] \
    indexes:[['i' {on_demand_max:[3 0] throughput:[1 2] warm:[0 0]}]] \
    members:[{id:1 overrides:{class:'STANDARD' index_read_units:[['i' 6]] on_demand_read_units_max:5 read_units:4 \
    sse_key:'k'} region:'a' state:'STATE'}] next_id:1 revision:0 settings_version:1 template} \
    detached:'d' disassociation_protection:true drain_to:7 expelled:[2] horizon:0 is_backfilled:false \
    links:[{backlog_bytes:0 conflicts:0 contact_ms:0 counter:0 error:'e' fault:{kind:'KIND' message:'m'} inbound:7 \
    lag_ms:0 outbound:7 peer:0 peer_applied:0 peer_counter:0 peer_expelled:[] peer_revision:0 peer_watermark:7 \
    received:7 region:'' round:0 verification:{differences:0 finished_ms:0 items:0}}] \
    measured_ms:0 own:1 serves_after:0 tombstones:0 version:0}}";

fn render(value: &AttributeValue) -> String {
    let entry = |Attribute { name, value }: &Attribute| match name.as_str() {
        // An ordinary table row.
        "template" => name.clone(),
        _ => format!("{name}:{}", render(value)),
    };
    match value {
        AttributeValue::S(text) => format!("'{text}'"),
        AttributeValue::N(number) => number.to_string(),
        AttributeValue::B(bytes) => format!("{bytes:?}"),
        AttributeValue::Bool(flag) => flag.to_string(),
        AttributeValue::L(values) => format!("[{}]", values.iter().map(render).collect::<Vec<_>>().join(" ")),
        AttributeValue::M(entries) => {
            format!("{{{}}}", entries.iter().map(entry).collect::<Vec<_>>().join(" "))
        }
        other => format!("{other:?}"),
    }
}

/// A row with every optional field.
fn full_row(state: MemberState, kind: FaultKind) -> GlobalTableRow {
    let capacity = Capacity {
        throughput: Some(Throughput { read_units: 1, write_units: 2 }),
        on_demand_max: Rates { read_units: Some(3), write_units: None },
        warm: Rates::default(),
    };
    let overrides = Overrides {
        read_units: Some(4),
        on_demand_read_units_max: Some(5),
        class: Some(TableClass::Standard),
        sse_key: Some("k".to_owned()),
        index_read_units: vec![("i".to_owned(), 6)],
    };
    let descriptor = Descriptor {
        id: 0x0102,
        history: vec![9],
        members: vec![Member { id: 1, region: "a".to_owned(), state, overrides }],
        indexes: vec![("i".to_owned(), capacity)],
        ..Descriptor::new(TableRow::new(TableId::default(), "orders".to_owned(), schema()))
    };
    let time = Some(Timestamp(7));
    let link = Link {
        outbound: time,
        inbound: time,
        received: time,
        peer_watermark: time,
        fault: Some(Fault { kind, message: "m".to_owned() }),
        error: Some("e".to_owned()),
        verification: Some(Verification::default()),
        ..Link::default()
    };
    GlobalTableRow {
        expelled: vec![2],
        links: vec![link],
        drain_to: time,
        detached: Some("d".to_owned()),
        ..GlobalTableRow::new(descriptor, 1)
    }
}

#[test]
fn the_stored_form_is_frozen() {
    for (state, state_name, kind, kind_name) in [
        (MemberState::Joining, "Joining", FaultKind::Unreachable, "Unreachable"),
        (MemberState::Active, "Active", FaultKind::Denied, "Denied"),
        (MemberState::Deleting, "Deleting", FaultKind::Absent, "Absent"),
        (MemberState::Disassociating, "Disassociating", FaultKind::Forked, "Forked"),
        (MemberState::Active, "Active", FaultKind::RolledBack, "RolledBack"),
    ] {
        let row = full_row(state, kind);
        let stored = render(&AttributeValue::M(row.to_attributes().into_vec()));
        assert_eq!(stored, STORED.replace("STATE", state_name).replace("KIND", kind_name));
        assert_eq!(GlobalTableRow::decode(&row.encode()), Some(row));
    }
}
