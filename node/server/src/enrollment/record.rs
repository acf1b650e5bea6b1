//! `enrollment.toml`, in one of a named node's data directories.
//!
//! | stage | content |
//! |---|---|
//! | waiting | the nonce |
//! | assigned | the id, the zone, and the initial members if the node is one |
//! | started | the same without the id, which is in the drives' labels, and is lost with them |

use crate::config::NodeEntry;
use crate::store::StoreError;
use evenkeel_driver::{create_dir, write_file};
use evenkeel_model::toml_file;
use evenkeel_node_service::enrollment::Assignment;
use evenkeel_process::system::random;
use evenkeel_wire::message::{NamedNode, NodeAddress};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::{fs, io};

const FILE: &str = "enrollment.toml";

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Record {
    nonce: Option<u64>,
    pub id: Option<u32>,
    /// The zone for which its replicas are placed.
    pub zone: Option<String>,
    initial_members: Vec<Member>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Member {
    name: String,
    nonce: u64,
    address: NodeEntry,
}

fn directory(data: &[PathBuf]) -> &PathBuf {
    data.iter().find(|directory| directory.join(FILE).exists()).unwrap_or(&data[0])
}

impl Record {
    pub fn read(data: &[PathBuf]) -> Result<Record, StoreError> {
        let path = directory(data).join(FILE);
        match fs::read_to_string(&path) {
            Ok(text) => toml_file::from_str(&text)
                .map_err(|error| StoreError::Malformed { path, reason: error.to_string() }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Record::default()),
            Err(source) => Err(StoreError::File { path, source }),
        }
    }

    fn write(&self, data: &[PathBuf]) -> Result<(), StoreError> {
        let directory = directory(data);
        let text = toml::to_string(self).expect("a nonce has 63 bits");
        let path = directory.join(FILE);
        let written = create_dir(directory).and_then(|()| write_file(&path, text.as_bytes()));
        written.map_err(|source| StoreError::File { path, source })
    }

    /// The nonce of a node without an id; durable on return.
    pub fn nonce(data: &[PathBuf]) -> Result<u64, StoreError> {
        crate::store::check_empty(data)?;
        let nonce = Record::read(data)?.nonce.unwrap_or(random() >> 1 | 1);
        Record { nonce: Some(nonce), ..Record::default() }.write(data).map(|()| nonce)
    }

    pub fn assign(data: &[PathBuf], assignment: &Assignment, zone: &str) -> Result<(), StoreError> {
        let member = |NamedNode { name, nonce, address }: NamedNode| {
            let NodeAddress { id, zone, host, port_base, shards } = address;
            Member { name, nonce, address: NodeEntry { id: id.0, zone, host, port: port_base, shards } }
        };
        let initial_members = assignment.initial_members.iter().cloned().map(member).collect();
        Record { nonce: None, id: Some(assignment.id.0), zone: Some(zone.to_owned()), initial_members }
            .write(data)
    }

    /// Ends the first start, before the node votes. It never creates a replica of the catalogue by itself again.
    pub fn complete(&self, data: &[PathBuf]) -> Result<(), StoreError> {
        Record { id: None, ..self.clone() }.write(data)
    }

    pub fn initial_members(&self) -> Vec<NamedNode> {
        let node = |one: &Member| NamedNode {
            name: one.name.clone(),
            nonce: one.nonce,
            address: (&one.address).into(),
        };
        self.initial_members.iter().map(node).collect()
    }
}
