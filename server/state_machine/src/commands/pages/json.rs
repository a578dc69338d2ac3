//! The pages that the `JSON.*` commands read.

use bailiwick_frame::Args;
use bailiwick_json::{Document, Path, Reach, Text};
use bailiwick_keyspace::{PageNeeds, parse_canonical_int};

use super::{PageRequest, Pages};
use crate::commands::is_option;
use crate::commands::redis::json::get::paths_of_get;
use crate::commands::redis::json::path_at;

/// Each path has a budget of its own, and a patch must be parsed, so a probe takes only so much.
const PATHS_MAX: usize = 16;
const PATCH_MAX_BYTES: usize = 64 << 10;

impl Pages {
    pub(crate) const JSON_TEXT: Self = Self::Json(|it| it.need(it.path, Reach::Text));
    pub(crate) const JSON_NAMES: Self = Self::Json(|it| it.need(it.path, Reach::Names));
    pub(crate) const JSON_START: Self = Self::Json(|it| it.need(it.path, Reach::Start));
    pub(crate) const JSON_ENDS: Self = Self::Json(|it| it.need(it.path, Reach::Ends));
    pub(crate) const JSON_PATHS: Self = Self::Json(|it| {
        (paths_of_get(it.args).take(PATHS_MAX)).for_each(|path| it.need(path, Reach::Text));
    });
    pub(crate) const JSON_LAST_PATH: Self =
        Self::Json(|it| it.need(it.args.arg(it.args.len() - 1), Reach::Text));
    pub(crate) const JSON_REPLACED: Self = Self::Json(|it| {
        if !Path::is_root(it.path) {
            it.need(it.path, Reach::Ends);
        }
    });
    pub(crate) const JSON_INSERT: Self =
        Self::Json(|it| it.need(it.path, Reach::Elements([it.index(3); 2])));
    pub(crate) const JSON_TRIM: Self =
        Self::Json(|it| it.need(it.path, Reach::Elements([it.index(3), it.index(4)])));
    pub(crate) const JSON_POP: Self = Self::Json(|it| {
        let has_format = it.args.len() > 3 && is_option(it.args, 2, "format");
        let at = if has_format { 4 } else { 2 };
        it.need(path_at(it.args, at), Reach::ElementText(it.index(at + 1)));
    });
    pub(crate) const JSON_MERGE: Self = Self::Json(|it| {
        let patch = it.args.get(3).filter(|it| it.len() <= PATCH_MAX_BYTES);
        match patch.map(Text::parse) {
            Some(Ok(patch)) => it.need(it.path, Reach::Members(Document::from(patch).view())),
            _ => it.need(it.path, Reach::Ends),
        }
    });
}

pub(super) fn need(document: &Document, request: PageRequest<'_>, needs: &mut PageNeeds) {
    if let Pages::Json(run) = request.pages {
        let (args, path) = (request.args, path_at(request.args, request.key_at + 1));
        run(&mut JsonProbe {
            document,
            args,
            path,
            needs,
        });
    }
}

/// Finds the pages of one request on a document.
pub(crate) struct JsonProbe<'a> {
    document: &'a Document,
    args: Args<'a>,
    /// The argument behind the key.
    path: &'a [u8],
    needs: &'a mut PageNeeds,
}

impl JsonProbe<'_> {
    fn need(&mut self, path: &[u8], reach: Reach<'_>) {
        if let Ok(path) = Path::parse(path) {
            path.need(self.document.view(), reach, self.needs);
        }
    }

    fn index(&self, at: usize) -> i64 {
        self.args
            .get(at)
            .and_then(parse_canonical_int)
            .unwrap_or(-1)
    }
}
