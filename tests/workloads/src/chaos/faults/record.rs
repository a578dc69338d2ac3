//! Enters the phases of an episode in the context, and in the history.

use crate::chaos::context::Context;
use crate::chaos::excuses::{Episode, Impact};

pub(crate) struct Record<'c> {
    context: &'c Context,
    index: usize,
}

impl<'c> Record<'c> {
    pub(crate) fn begin(
        context: &'c Context,
        name: &'static str,
        group: &str,
        impact: Impact,
    ) -> Self {
        context.log(format_args!(
            "FAULT {name} begins, aimed at {group}: {impact:?}"
        ));
        let mut episodes = context.episodes.lock();
        episodes.push(Episode {
            name,
            impact,
            began: context.now(),
            effective: None,
            repairing: None,
            ended: None,
        });
        Self {
            context,
            index: episodes.len() - 1,
        }
    }

    pub(crate) fn note_effect(&self) {
        self.note("is in effect", |it| &mut it.effective);
    }

    pub(crate) fn note_repair(&self) {
        self.note("is being repaired", |it| &mut it.repairing);
    }

    pub(crate) fn end(self) {
        self.note("has ended", |it| &mut it.ended);
    }

    fn note(&self, phase: &str, time: fn(&mut Episode) -> &mut Option<u64>) {
        let episode = &mut self.context.episodes.lock()[self.index];
        *time(episode) = Some(self.context.now());
        self.context
            .log(format_args!("FAULT {} {phase}", episode.name));
    }
}
