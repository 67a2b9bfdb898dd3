//! The difference between two texts, line by line.

/// Unchanged lines that are shown around a change.
const CONTEXT_LINES: usize = 3;
/// Maximum size of the table of common subsequences. Beyond it, all lines between the first and the last
/// change count as changed.
const CELLS_MAX: usize = 4_000_000;

/// Returns the difference as lines that begin with `-`, `+` or a space. `...` stands for unchanged lines that
/// are left out.
pub fn render(old: &[&str], new: &[&str]) -> Vec<String> {
    let lines = compare(old, new);
    let mut shown = Vec::new();
    for (at, (sign, line)) in lines.iter().enumerate() {
        let near = &lines[at.saturating_sub(CONTEXT_LINES)..lines.len().min(at + CONTEXT_LINES + 1)];
        if near.iter().any(|(sign, _)| *sign != ' ') {
            shown.push(format!("{sign} {line}"));
        } else if shown.last().is_none_or(|last| last != "...") {
            shown.push("...".to_owned());
        }
    }
    shown
}

/// Marks each line as removed (`-`), added (`+`) or unchanged (a space), by the longest common subsequence.
fn compare<'t>(old: &[&'t str], new: &[&'t str]) -> Vec<(char, &'t str)> {
    // The lines that both texts begin and end with need no table.
    let head = old.iter().zip(new).take_while(|(one, other)| one == other).count();
    let tail = old[head..]
        .iter()
        .rev()
        .zip(new[head..].iter().rev())
        .take_while(|(one, other)| one == other)
        .count();
    let from = &old[head..old.len() - tail];
    let to = &new[head..new.len() - tail];

    let mut lines = Vec::from_iter(old[..head].iter().map(|line| (' ', *line)));
    let mut row = 0;
    let mut column = 0;
    if from.len() * to.len() <= CELLS_MAX {
        // `common[row][column]` is the length of the longest common subsequence of `from[row..]` and
        // `to[column..]`.
        let mut common = vec![vec![0_u16; to.len() + 1]; from.len() + 1];
        for (row, one) in from.iter().enumerate().rev() {
            for (column, other) in to.iter().enumerate().rev() {
                common[row][column] = if one == other {
                    common[row + 1][column + 1] + 1
                } else {
                    common[row + 1][column].max(common[row][column + 1])
                };
            }
        }

        // Walk through both texts, and take the step that keeps the common subsequence longest.
        while let (Some(one), Some(other)) = (from.get(row), to.get(column)) {
            if one == other {
                lines.push((' ', *one));
                row += 1;
                column += 1;
            } else if common[row + 1][column] >= common[row][column + 1] {
                lines.push(('-', *one));
                row += 1;
            } else {
                lines.push(('+', *other));
                column += 1;
            }
        }
    }

    for (sign, rest) in [('-', &from[row..]), ('+', &to[column..]), (' ', &old[old.len() - tail..])] {
        lines.extend(rest.iter().map(|line| (sign, *line)));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_lines_are_shown_with_their_neighbours() {
        for (old, new, expected) in [
            ("a b c", "x b y c", "- a|+ x|  b|+ y|  c"),
            ("1 2 3 4 5 a", "1 2 3 4 5", "...|  3|  4|  5|- a"),
            ("", "a a", "+ a|+ a"),
            ("a a", "a", "  a|- a"),
        ] {
            let [old, new] = [old, new].map(|text| Vec::from_iter(text.split_whitespace()));
            assert_eq!(render(&old, &new).join("|"), expected);
        }
    }
}
