//! Reads the timelines that are needed to find a state at a location.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_snapshot::catalogue::{Listed, RestorePoint};
use quorate_snapshot::moment::{self, Moment};
use quorate_snapshot::timeline::Timeline;

use super::Location;
use crate::remote::{Meter, Silent};
use crate::{Error, work};

impl Location {
    /// Forgets the files of other epochs.
    pub fn only_epoch(&mut self, epoch: u64) {
        self.backups.values_mut().for_each(|files| files.retain(|file| file.epoch == epoch));
    }

    /// Forgets the files that the store has lost, so that they count as gaps, and returns their keys. Those after the last
    /// full snapshot stay: an earlier state would be taken for the newest one.
    pub async fn forget_lost(&mut self, name: Option<&str>) -> Result<Vec<String>, Error> {
        let name = self.backup(name)?.0.to_owned();
        let there: BTreeSet<_> =
            self.store.survey().await?.objects.into_iter().map(|object| object.key).collect();
        let files = self.backups.entry(name).or_default();
        let whole: Vec<_> =
            files.iter().filter(|file| file.full && there.contains(&file.key)).map(moment::end_of).collect();
        let followed =
            |file: &Listed| whole.iter().any(|full| full.epoch == file.epoch && full.revision >= file.last);
        Ok(files
            .extract_if(.., |file| !there.contains(&file.key) && followed(file))
            .map(|file| file.key)
            .collect())
    }

    /// When the revisions of a file were seen.
    pub async fn timeline(&self, file: &Listed) -> Result<Timeline, Error> {
        let artefact = self.artefact(file, &(Arc::new(Silent) as Arc<dyn Meter>)).await?;
        let sidecar = work(move || artefact.sidecar()).await;
        let sidecar = sidecar.map_err(|source| Error::File { name: file.key.clone(), source })?;
        Ok(sidecar.map_or_default(|sidecar| sidecar.times))
    }

    /// The state that a point means in the backup of a name.
    pub async fn moment(&self, name: Option<&str>, point: RestorePoint) -> Result<Moment, Error> {
        let (_, files) = self.backup(name)?;
        let newest = files.iter().map(moment::end_of).max().ok_or_else(|| self.nothing(String::new()))?;
        let missing = |nearest| Error::NoMoment { place: self.store.url().to_owned(), nearest };
        match point {
            RestorePoint::Latest => Ok(newest),
            // A file of another tool may have more revisions than its name says.
            RestorePoint::Revision(revision) if newest.epoch == 0 => Ok(Moment { revision, ..newest }),
            RestorePoint::Revision(revision) => {
                let file = moment::of_revision(files, revision).map_err(missing)?;
                let (seen, end) =
                    (self.timeline(file).await.unwrap_or_default().time_of(revision), moment::end_of(file));
                Ok(Moment { revision, seen: seen.map_or(end.seen, moment::second), ..end })
            }
            RestorePoint::Time(time) => {
                let mut timelines = Vec::new();
                for file in moment::witnesses(files, time) {
                    match self.timeline(file).await {
                        Ok(times) => timelines.push((file, times)),
                        // Without the next file an earlier state would be taken for the requested one.
                        Err(error) if timelines.is_empty() => return Err(error),
                        Err(_) => {}
                    }
                }
                moment::of_time(files, time, &timelines).map_err(missing)
            }
        }
    }
}
