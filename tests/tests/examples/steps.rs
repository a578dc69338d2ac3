//! The notation of examples.
//!
//! In a block that begins with a prompt, the lines below each command are its reply. `$` is the
//! shell, `>` is redis-cli, and `eu>` is redis-cli in that region. Any other block consists of
//! shell commands. A comment `# prints REPLY` also shows a reply, which ends at the first `, `.

const PROMPTS: [&str; 5] = ["$", ">", "eu>", "us>", "ap>"];

/// A command of an example.
pub(super) struct Step {
    pub(super) prompt: String,
    pub(super) command: String,
    /// Empty if the page does not show it.
    pub(super) reply: String,
}

impl Step {
    /// Whether redis-cli repeats the command in the foreground.
    pub(super) fn is_traffic(&self) -> bool {
        self.command.contains(" -r ") && !self.command.ends_with('&')
    }
}

/// The code blocks of a page, without their fences.
pub(super) fn blocks(page: &str) -> Vec<&str> {
    let fenced = page.split("```").skip(1).step_by(2);
    fenced
        .map(|it| it.split_once('\n').map_or(it, |(_, code)| code))
        .collect()
}

pub(super) fn parse(block: &str) -> Vec<Step> {
    let has_prompts = split_prompt(block).is_some();
    let mut steps = Vec::<Step>::new();
    for line in block.lines().filter(|line| !line.is_empty()) {
        let typed = if has_prompts {
            split_prompt(line)
        } else {
            Some(("$", line))
        };
        let Some((prompt, rest)) = typed else {
            steps.last_mut().unwrap().reply.extend([line, "\n"]);
            continue;
        };
        let (command, comment) = rest.split_once(" # ").unwrap_or((rest, ""));
        let printed = comment.strip_prefix("prints ").unwrap_or_default();
        steps.push(Step {
            prompt: prompt.to_owned(),
            command: command.trim().to_owned(),
            reply: printed.split(", ").next().unwrap().to_owned(),
        });
    }
    steps
}

fn split_prompt(line: &str) -> Option<(&str, &str)> {
    line.split_once(' ')
        .filter(|(first, _)| PROMPTS.contains(first))
}
