//! Layout of interface definitions for people: each commented field on its own line.

/// Puts each commented field of a definition in Varlink's language on its own line, below its comment.
pub fn lay_out(definition: &str) -> String {
    let mut text = String::with_capacity(definition.len());
    // For each open parenthesis, whether its fields have lines of their own.
    let mut groups: Vec<bool> = Vec::new();
    let mut rest = definition.chars().peekable();
    while let Some(c) = rest.next() {
        let Some(has_lines) = groups.last_mut() else {
            text.push(c);
            match c {
                '(' => groups.push(false),
                '#' => comment(&mut text, &mut rest),
                _ => {}
            }
            continue;
        };
        match c {
            '#' => {
                *has_lines = true;
                begin_line(&mut text, groups.len());
                text.push_str("# ");
                while rest.next_if_eq(&' ').is_some() {}
                comment(&mut text, &mut rest);
            }
            ')' => {
                let has_lines = groups.pop().unwrap_or_default();
                if has_lines {
                    begin_line(&mut text, groups.len());
                }
                text.push(')');
            }
            _ if c.is_whitespace() => {
                if !text.ends_with([' ', '\n', '(']) {
                    text.push(' ');
                }
            }
            _ => {
                if text.ends_with('\n') || (*has_lines && text.ends_with(", ")) {
                    begin_line(&mut text, groups.len());
                }
                text.push(c);
                if c == '(' {
                    groups.push(false);
                }
            }
        }
    }
    text
}

/// Copies the rest of a comment with the end of its line.
fn comment(text: &mut String, rest: &mut impl Iterator<Item = char>) {
    for c in rest {
        text.push(c);
        if c == '\n' {
            break;
        }
    }
}

/// Begins a line with this indentation, unless the text ends with an empty one.
fn begin_line(text: &mut String, depth: usize) {
    text.truncate(text.trim_end_matches(' ').len());
    if !text.ends_with('\n') {
        text.push('\n');
    }
    text.extend(std::iter::repeat_n('\t', depth));
}
