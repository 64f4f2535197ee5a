//! A pipeline for two processors: the next part is produced while the current one is consumed.

use std::sync::mpsc::{channel, sync_channel};
use std::{io, panic, thread};

/// Takes a produced part and returns a consumed one, whose memory can be reused.
pub(crate) type Give<'a, T, E> = &'a mut dyn FnMut(T) -> Result<T, E>;

/// Passes each part that `make` produces to `take`, in order. At most three parts exist, so memory use is bounded.
pub(crate) fn ahead<T: Default + Send, Made: From<io::Error> + Send, E: From<Made>>(
    make: impl FnOnce(Give<'_, T, Made>) -> Result<(), Made> + Send,
    mut take: impl FnMut(&T) -> Result<(), E>,
) -> Result<(), E> {
    thread::scope(|scope| {
        let (sender, receiver) = sync_channel(1);
        let (back, used) = channel();
        let ended = |_| Made::from(io::ErrorKind::BrokenPipe.into());
        let making = scope.spawn(move || {
            make(&mut |part| sender.send(part).map(|()| used.try_recv().unwrap_or_default()).map_err(ended))
        });
        // An error here drops the receiver, which also ends the producer.
        let taken = receiver.into_iter().try_for_each(|part| {
            take(&part)?;
            // The producer may have finished and need no more parts.
            let _ = back.send(part);
            Ok(())
        });
        let end = making.join().unwrap_or_else(|reason| panic::resume_unwind(reason));
        taken.and_then(|()| end.map_err(E::from))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Error;

    #[test]
    fn parts_come_in_order_and_either_side_may_end_it() {
        let count = |last: u32| {
            move |give: Give<'_, Vec<u32>, Error>| {
                let mut part = Vec::new();
                for number in 0..last {
                    part.push(number);
                    part = give(part)?;
                    part.clear();
                }
                if last == 7 { Err(Error::Checksum) } else { Ok(()) }
            }
        };
        let mut got = Vec::<u32>::new();
        let take = |part: &Vec<u32>| {
            got.extend(part);
            Ok::<(), Error>(())
        };
        ahead(count(1_000), take).unwrap();
        assert!(got.into_iter().eq(0..1_000));
        assert!(matches!(ahead(count(7), |_| Ok(())), Err(Error::Checksum)));
        let full = ahead(count(1_000), |part| if *part == [3] { Err(Error::Damaged("x")) } else { Ok(()) });
        assert!(matches!(full, Err(Error::Damaged("x"))));
    }
}
