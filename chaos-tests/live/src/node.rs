//! Nodes are numbered from 0 in the harness, and named from `n1` in files, reports and the cluster.

pub fn name(node: usize) -> String {
    format!("n{}", node + 1)
}
