//! The timelines of a cluster's archive. Disks that were rolled back or copied continue with another history under the
//! same cluster id, and each history is archived in a timeline of its own.

use super::{Reader, RowError, SecurityRow, integer, map, text};
use crate::ids::ClusterId;
use crate::item::{ItemView, encode_item};
use crate::value::{AttributeValue, Attributes};
use rkyv::{Archive, Deserialize, Serialize};

/// The cluster setting that holds its [`Lineage`].
pub const LINEAGE_SETTING: &str = "archive/lineage";

/// One history of a cluster.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeline {
    /// Takes the place of the cluster's id in the names of its objects.
    pub id: ClusterId,
    /// In Unix milliseconds; 0 for the first timeline.
    pub began_ms: u64,
}

impl Timeline {
    /// The timeline that a cluster is formed with.
    pub fn first(cluster: ClusterId) -> Timeline {
        Timeline { id: cluster, began_ms: 0 }
    }

    pub fn is_first(&self) -> bool {
        self.began_ms == 0
    }

    fn to_value(self) -> AttributeValue {
        map([("id", text(&self.id.to_string())), ("began_ms", integer(self.began_ms))])
    }

    fn from_row(row: Reader<'_>) -> Result<Timeline, RowError> {
        let id = row.text("id")?.parse().map_err(|_| RowError { attribute: "id" })?;
        Ok(Timeline { id, began_ms: row.integer("began_ms")? })
    }
}

/// The timelines that a cluster's present history has been archived in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lineage {
    /// Oldest first.
    pub earlier: Vec<Timeline>,
    pub current: Timeline,
    /// How often it has claimed a timeline.
    pub claim: u64,
    /// What has shown that `current` holds another history. It is then never written again.
    pub divergence: Option<String>,
}

impl Lineage {
    /// Decodes a cluster's setting. Without one it is on its first timeline.
    ///
    /// # Errors
    /// The first attribute that is absent or malformed.
    pub fn of(cluster: ClusterId, setting: Option<&SecurityRow>) -> Result<Lineage, RowError> {
        let Some(setting) = setting else {
            return Ok(Lineage {
                earlier: Vec::new(),
                current: Timeline::first(cluster),
                claim: 0,
                divergence: None,
            });
        };
        let view = ItemView::check(&setting.value).map_err(|_| RowError { attribute: "value" })?;
        let attributes = view.to_attributes();
        let row = Reader::new(&attributes);
        let mut earlier = row.maps("timelines", Timeline::from_row)?;
        let current = earlier.pop().ok_or(RowError { attribute: "timelines" })?;
        let divergence = row.has("divergence").then(|| row.text("divergence")).transpose()?;
        Ok(Lineage { earlier, current, claim: row.integer("claim")?, divergence })
    }

    /// The setting's value.
    pub fn encode(&self) -> Vec<u8> {
        let timelines = self.periods().map(|(timeline, _)| timeline.to_value()).collect();
        let mut pairs = vec![("timelines", AttributeValue::L(timelines)), ("claim", integer(self.claim))];
        pairs.extend(self.divergence.as_deref().map(|divergence| ("divergence", text(divergence))));
        encode_item(&pairs.into_iter().collect::<Attributes>())
    }

    /// Leaves the current timeline for a new one.
    pub fn branch(&mut self, id: ClusterId, now_ms: u64) {
        let began_ms = now_ms.max(self.current.began_ms + 1);
        self.earlier.push(std::mem::replace(&mut self.current, Timeline { id, began_ms }));
        self.divergence = None;
    }

    /// Each timeline, oldest first, with the time at which the next one began.
    pub fn periods(&self) -> impl Iterator<Item = (Timeline, Option<u64>)> {
        let all = || self.earlier.iter().copied().chain([self.current]);
        all().zip(all().skip(1).map(|next| Some(next.began_ms)).chain([None]))
    }

    /// The earlier timeline that has a time, and when it was left; `None` if the current one has it.
    pub fn earlier_at(&self, time_ms: u64) -> Option<(Timeline, u64)> {
        self.periods().find_map(|(timeline, left_ms)| Some((timeline, left_ms.filter(|ms| time_ms < *ms)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lineage_round_trips_and_assigns_each_time_to_one_timeline() {
        let mut lineage = Lineage::of(ClusterId(1), None).unwrap();
        assert_eq!(lineage.earlier_at(0), None);
        lineage.branch(ClusterId(2), 100);
        // The clock has stepped back.
        lineage.branch(ClusterId(3), 50);
        lineage.claim = 7;
        lineage.divergence = Some("why".to_owned());
        let at = |time_ms| lineage.earlier_at(time_ms).map(|(timeline, left_ms)| (timeline.id.0, left_ms));
        assert_eq!([99, 100, 101].map(at), [Some((1, 100)), Some((2, 101)), None]);
        let mut row = SecurityRow { name: LINEAGE_SETTING.to_owned(), revision: 1, value: lineage.encode() };
        assert_eq!(Lineage::of(ClusterId(1), Some(&row)), Ok(lineage));
        row.value.truncate(9);
        assert!(Lineage::of(ClusterId(1), Some(&row)).is_err());
    }
}
