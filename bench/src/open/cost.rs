//! `open cost`: SET through one of three nodes with three copies, and on a single node, in turns.

use anyhow::Result;

use super::{Measured, measured, order};
use crate::cluster::Cluster;
use crate::requests::Mix;
use crate::sampling::Sampling;
use crate::servers::{Binaries, Class, Kind, Server};
use crate::stats::Figures;
use crate::timed::RunLength;

pub(super) fn measure(args: &Sampling) -> Result<Vec<Measured>> {
    let cluster = Cluster::start(&args.node, &["--fsync", "always"])?;
    let single = Server::start(
        &Binaries::of_node(&args.node),
        Kind::Bailiwick,
        Class::Always,
    )?;
    order(cluster.address(0), "CREATE", "OPEN COPIES 3 READ 1 WRITE 1")?;
    let nodes = [
        (single.address(), single.clock()?),
        (cluster.address(0), cluster.clock(0)?),
    ];
    nodes
        .iter()
        .try_for_each(|(address, _)| args.fill(*address))?;
    let (length, mut rows) = (RunLength::new(args.warm_up, args.seconds)?, Vec::new());
    for &pipeline in &args.pipelines {
        let mut runs = [Vec::new(), Vec::new()];
        for round in 1..=args.rounds as u64 {
            for ((address, clock), runs) in nodes.iter().zip(&mut runs) {
                runs.push(
                    length
                        .run(args.spec(*address, Mix::Set, pipeline, round), clock, &[])?
                        .0,
                );
            }
        }
        let [alone, open] = &runs;
        for (what, figures) in [
            ("single node, ns", Figures::median(alone)),
            ("coordinator, ns", Figures::median(open)),
            ("ratio", Figures::median_ratio(open, alone)),
        ] {
            rows.push(measured(
                &format!("pipeline {pipeline}: {what}"),
                figures.server_cpu_ns_per_operation,
            ));
        }
    }
    Ok(rows)
}
