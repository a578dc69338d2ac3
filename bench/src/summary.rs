//! The table of a comparison with several servers: one line a test, one figure a server.
//!
//! It has columns only for those who ran. Pure.

use std::collections::BTreeSet;

use crate::report::{Table, figure, times};
use crate::rounds::{Contender, Runs};

/// One test, by its processor time.
pub(crate) struct Line {
    /// The cells that name the test.
    pub(crate) names: Vec<String>,
    pub(crate) cpu_ns: Runs<f64>,
    /// The share of it that is spent in the kernel.
    pub(crate) kernel_share: Runs<f64>,
}

impl Line {
    /// The floor over the peer that is hardest to beat: no server on epoll reaches a lower ratio.
    fn floor_over_peer(&self) -> f64 {
        let over = |peer| self.cpu_ns.ratio(Contender::Floor, peer);
        self.cpu_ns.peers().map(over).fold(f64::NAN, f64::max)
    }

    /// Our time in the kernel over all time of that peer: the ratio if our own code took none.
    fn kernel_over_peer(&self) -> f64 {
        let ratios = self.cpu_ns.peers().map(|peer| self.cpu_ns.ours_over(peer));
        ratios.fold(f64::NAN, f64::max) * self.kernel_share.median(Contender::Bailiwick)
    }
}

/// The lines as a table under a caption; `names` is the head of their first cells.
pub(crate) fn render(names: &[&str], lines: &[Line]) -> String {
    let ran = lines.iter().flat_map(|line| line.cpu_ns.contenders());
    let mut others: BTreeSet<Contender> = ran.collect();
    others.retain(|who| ![Contender::Bailiwick, Contender::Twin].contains(who));
    let has_floor = others.contains(&Contender::Floor);
    let over: Vec<String> = others
        .iter()
        .map(|who| format!("/{}", who.name()))
        .collect();
    let mut head = names.to_vec();
    head.extend(others.iter().map(|who| who.name()));
    head.push("ours");
    head.extend(over.iter().map(String::as_str));
    head.extend(has_floor.then_some("floor/peer"));
    head.push("kernel/peer");
    let mut table = Table::new(names.len(), &head);
    for line in lines {
        let mut cells = line.names.clone();
        let all = others.iter().chain([&Contender::Bailiwick]);
        cells.extend(all.map(|who| figure(line.cpu_ns.median(*who), 0)));
        cells.extend(others.iter().map(|who| times(line.cpu_ns.ours_over(*who))));
        cells.extend(has_floor.then(|| times(line.floor_over_peer())));
        cells.push(times(line.kernel_over_peer()));
        table.row(cells);
    }
    let caption = "CPU time in ns per operation, and ours over that of the others";
    format!("{caption}\n{}", table.render())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_faster_peer_decides_what_the_floor_allows() {
        let mut cpu_ns = Runs::new();
        cpu_ns.add(Contender::Redis, 200.0);
        cpu_ns.add(Contender::Valkey, 100.0);
        cpu_ns.add(Contender::Floor, 40.0);
        cpu_ns.add(Contender::Bailiwick, 80.0);
        let mut kernel_share = Runs::new();
        kernel_share.add(Contender::Bailiwick, 0.75);
        let line = Line {
            names: vec!["get".to_owned()],
            cpu_ns,
            kernel_share,
        };
        let text = render(&["test"], &[line]);
        let cells: Vec<_> = text.lines().last().unwrap().split_whitespace().collect();
        assert_eq!(
            cells.join(" "),
            "get 200 100 40 80 0.40x 0.80x 2.00x 0.40x 0.60x"
        );
    }
}
