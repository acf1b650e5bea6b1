//! Iterates over the objects of tables, one partition at a time.

use crate::names::{Folder, table_in};
use evenkeel_host::{ObjectError, ObjectInfo, Objects};
use evenkeel_model::TableId;
use std::vec;

/// The objects of one partition, or the table-level objects of one table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    pub table: TableId,
    /// `None` for table-level objects.
    pub folder: Option<Folder>,
    /// The objects, in the order of their names.
    pub objects: Vec<ObjectInfo>,
}

/// A listing of tables.
#[derive(Debug)]
pub struct Walk<'a, O> {
    store: &'a O,
    folder: String,
    page: vec::IntoIter<ObjectInfo>,
    /// The page's last name, if more pages follow.
    more_after: Option<String>,
    /// The first object of the next group.
    next: Option<ObjectInfo>,
}

impl<'a, O: Objects> Walk<'a, O> {
    /// Lists the folder [of all tables](crate::names::tables) or [of one](crate::names::table_folder).
    pub fn new(store: &'a O, folder: String) -> Walk<'a, O> {
        Walk::after(store, folder, String::new())
    }

    /// The same, from the first object after a name.
    pub(crate) fn after(store: &'a O, folder: String, name: String) -> Walk<'a, O> {
        let page = Vec::new().into_iter();
        let more_after = Some(name);
        Walk { store, folder, page, more_after, next: None }
    }

    /// The next group, in order of table and partition id.
    ///
    /// # Errors
    /// Names cannot be listed.
    pub async fn next(&mut self) -> Result<Option<Group>, ObjectError> {
        let mut group: Option<Group> = None;
        while let Some(object) = self.next_object().await? {
            // Skip objects that this program did not store.
            let Some(table) = table_in(&object.name) else { continue };
            let folder = Folder::of(&object.name).map(|(folder, _)| folder);
            match &mut group {
                Some(group) if (group.table, group.folder) == (table, folder) => group.objects.push(object),
                Some(_) => {
                    self.next = Some(object);
                    break;
                }
                None => group = Some(Group { table, folder, objects: vec![object] }),
            }
        }
        Ok(group)
    }

    async fn next_object(&mut self) -> Result<Option<ObjectInfo>, ObjectError> {
        if let Some(object) = self.next.take() {
            return Ok(Some(object));
        }
        while self.page.as_slice().is_empty() {
            let Some(after) = self.more_after.take() else { return Ok(None) };
            let listed = self.store.list(&self.folder, &after).await?;
            self.more_after = listed.objects.last().filter(|_| listed.more).map(|last| last.name.clone());
            self.page = listed.objects.into_iter();
        }
        Ok(self.page.next())
    }
}
