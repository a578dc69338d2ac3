//! The pages that the `JSON.*` commands read.

use bailiwick_json::{Document, Path, Reach, Text};
use bailiwick_keyspace::{PageNeeds, parse_canonical_int};

use super::PageRequest;
use crate::commands::is_option;
use crate::commands::json::get::paths_of_get;
use crate::commands::json::path_at;

/// Each path has a budget of its own, and a patch must be parsed, so a probe takes only so much.
const PATHS_MAX: usize = 16;
const PATCH_MAX_BYTES: usize = 64 << 10;

pub(super) fn need(document: &Document, request: PageRequest<'_>, needs: &mut PageNeeds) {
    let (args, path) = (request.args, path_at(request.args, request.key_at + 1));
    let index = |at: usize| args.get(at).and_then(parse_canonical_int).unwrap_or(-1);
    let mut need = |path: &[u8], reach: Reach<'_>| {
        if let Ok(path) = Path::parse(path) {
            path.need(document.view(), reach, needs);
        }
    };
    match request.name.strip_prefix("json.").unwrap_or_default() {
        "get" => paths_of_get(args)
            .take(PATHS_MAX)
            .for_each(|path| need(path, Reach::Text)),
        "mget" => need(args.arg(args.len() - 1), Reach::Text),
        "resp" | "arrindex" => need(path, Reach::Text),
        "objkeys" => need(path, Reach::Names),
        "type" | "strlen" | "toggle" | "numincrby" | "nummultby" | "numpowby" => {
            need(path, Reach::Start)
        }
        "set" | "mset" | "del" | "forget" if Path::is_root(path) => {}
        "set" | "mset" | "del" | "forget" | "clear" | "debug" | "arrappend" | "arrlen"
        | "objlen" | "strappend" => need(path, Reach::Ends),
        "arrinsert" => need(path, Reach::Elements([index(3); 2])),
        "arrtrim" => need(path, Reach::Elements([index(3), index(4)])),
        "arrpop" => {
            let at = if args.len() > 3 && is_option(args, 2, "format") {
                4
            } else {
                2
            };
            need(path_at(args, at), Reach::ElementText(index(at + 1)));
        }
        "merge" => match args
            .get(3)
            .filter(|it| it.len() <= PATCH_MAX_BYTES)
            .map(Text::parse)
        {
            Some(Ok(patch)) => need(path, Reach::Members(Document::from(patch).view())),
            _ => need(path, Reach::Ends),
        },
        _ => {}
    }
}
