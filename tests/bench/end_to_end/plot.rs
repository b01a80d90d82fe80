//! Draws the throughput ratios as an SVG bar chart.
//!
//! The ratios are stored next to the chart, so workloads can be measured in separate runs.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use super::workload::Workload;
use crate::summary::Samples;

/// The lowest, median and highest ratio, by workload name.
type Ratios = BTreeMap<String, [f64; 3]>;

const LEFT: f64 = 250.0;
const BAR_WIDTH: f64 = 420.0;
const TOP: usize = 50;
const ROW_HEIGHT: usize = 34;

/// Stores the workload's ratio in the folder `WALBRAID_BENCH_RESULTS`, and redraws the chart.
pub(super) fn update(workload: Workload, ratio: &Samples) {
    let Some(folder) = std::env::var_os("WALBRAID_BENCH_RESULTS").map(PathBuf::from) else {
        return;
    };
    fs::create_dir_all(&folder).unwrap();
    let stored = folder.join("end-to-end.json");
    let mut ratios: Ratios = fs::read(&stored)
        .map(|bytes| serde_json::from_slice(&bytes).unwrap())
        .unwrap_or_default();
    let range = [0.0, 0.5, 1.0].map(|share| ratio.quantile(share));
    ratios.insert(workload.name().to_owned(), range);
    fs::write(stored, serde_json::to_vec_pretty(&ratios).unwrap()).unwrap();
    fs::write(folder.join("end-to-end.svg"), draw(&ratios)).unwrap();
}

fn draw(ratios: &Ratios) -> String {
    let largest = ratios.values().map(|range| range[2]).fold(1.0, f64::max);
    let x = |ratio: f64| (LEFT + ratio / largest * BAR_WIDTH).round();
    let mut bars = String::new();
    let mut y = TOP;
    for workload in Workload::ALL {
        let Some(&[low, median, high]) = ratios.get(workload.name()) else {
            continue;
        };
        let (title, width) = (workload.title(), x(median) - LEFT);
        let (low, high) = (x(low), x(high));
        bars += &format!(
            r##"<g transform="translate(0 {y})">
  <text x="{LEFT}" dx="-10" y="22" text-anchor="end">{title}</text>
  <rect x="{LEFT}" y="6" width="{width}" height="22" fill="#79b0e2"/>
  <path d="M{low} 12v10m0 -5H{high}m0 -5v10" fill="none" stroke="#222"/>
  <text x="{high}" dx="8" y="22">{median:.2}×</text>
</g>
"##
        );
        y += ROW_HEIGHT;
    }
    let (height, native) = (y + 34, x(1.0));
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="740" height="{height}"
  viewBox="0 0 740 {height}" font-family="sans-serif" font-size="14" fill="#222">
<rect width="100%" height="100%" fill="#fff"/>
<text x="370" y="28" text-anchor="middle" font-weight="bold">
  End-to-end throughput relative to native replication (median and range)
</text>
{bars}<path d="M{native} {TOP}V{y}" stroke="#222" stroke-dasharray="4 3"/>
<text x="{native}" y="{y}" dy="18" text-anchor="middle">native = 1×</text>
</svg>
"##
    )
}
