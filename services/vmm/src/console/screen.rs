//! Renders the console output from before a client connected: the last screen, and earlier lines on request.
//!
//! The output is replayed in a terminal emulator, whose screen is then drawn.
//!
//! **Invariant**: the result never contains a query to the terminal. If the guest has once sent a query to another
//! terminal, the client's terminal would answer it now, and the guest would receive the answer as input.

use std::{
    num::NonZeroU16,
    time::{Duration, Instant},
};

use acp_wire_api::vmm::ScreenRequest;
use vt100::{
    Parser,
    capture::{BasicFormattedCaptureRange::Full, BasicFormattedCaptureState},
};

/// Supported screen sizes, as documented in the interface. Rendering takes about 30 bytes per cell.
const ROWS: (u16, u16) = (2, 300);
const COLUMNS: (u16, u16) = (20, 600);
const LINES_BEFORE_MAX: usize = 1_000;

/// Number of bytes that are replayed at once, and the time limit for all of them. Eight bytes can repeat a character
/// 65,535 times, so the time must be limited.
const PIECE_BYTES: usize = 4096;
const PLAYING_LIMIT: Duration = Duration::from_secs(2);

/// Returns the control sequences and text that draw the screen after this output, for a terminal of the requested size.
pub(crate) fn draw(output: &[u8], wanted: ScreenRequest) -> String {
    let (rows, columns) = (within(wanted.rows, ROWS), within(wanted.columns, COLUMNS));
    let lines_before = usize::try_from(wanted.lines_before).unwrap_or(usize::MAX).min(LINES_BEFORE_MAX);
    let mut terminal = Parser::new(rows, columns, lines_before);
    let begun = Instant::now();
    output
        .chunks(PIECE_BYTES)
        .take_while(|_piece| begun.elapsed() < PLAYING_LIMIT)
        .for_each(|piece| terminal.process(piece));

    let screen = terminal.screen();
    if wanted.is_text {
        return screen.contents();
    }
    if screen.alternate_screen() {
        return format!("\x1b[?1049h{}", screen.state_formatted());
    }
    let below = usize::from(screen.cursor_position().0) + 1;
    if screen.rows(0, columns.get()).skip(below).any(|line| !line.trim().is_empty()) {
        // For a program that positions its output on the screen, the whole screen is redrawn. What the terminal showed
        // before scrolls away.
        return "\r\n".repeat(rows.get().into()) + &screen.state_formatted();
    }
    as_lines(&mut terminal)
}

/// Draws the screen of a program that writes line by line, below the current content of the terminal. One line of that
/// stays visible.
fn as_lines(terminal: &mut Parser) -> String {
    let (rows, columns) = terminal.screen().size();
    let (row, _column) = terminal.screen().cursor_position();
    // Shrinking removes the rows below the cursor first, and then rows from the top.
    let height = NonZeroU16::new((row + 1).min(rows.get() - 1)).unwrap_or(NonZeroU16::MIN);
    terminal.screen_mut().set_size(height, columns);
    let screen = terminal.screen();
    let mut lines = String::new();
    screen
        .write_contents_formatted_basic(&mut lines, Full(&mut BasicFormattedCaptureState::new()))
        .expect("a string takes everything");
    let lines = lines.trim_start_matches('\n').replace('\n', "\r\n");
    let place = match screen.cursor_position() {
        (_row, 0) => "\r".to_owned(),
        (_row, column) => format!("\r\x1b[{column}C"),
    };
    format!("\x1b[m{lines}{place}{}", screen.attributes_formatted())
}

fn within(size: u16, (least, most): (u16, u16)) -> NonZeroU16 {
    NonZeroU16::new(size.clamp(least, most)).unwrap_or(NonZeroU16::MIN)
}

#[cfg(test)]
mod tests {
    use proptest::strategy::Strategy as _;

    use super::*;

    const SIZE: ScreenRequest = ScreenRequest { rows: 5, columns: 20, lines_before: 0, is_text: false };

    #[test]
    fn text_mode_strips_escape_sequences() {
        let output = b"\x1b[31mred\x1b[m\r\n\x1b[3;4Hthere\x1b[c";
        assert_eq!(draw(output, ScreenRequest { is_text: true, ..SIZE }), "red\n\n   there");
    }

    /// Returns what a terminal with previous content shows after the drawing, and the position of its cursor.
    fn shown(drawing: &str) -> (String, (u16, u16)) {
        let mut terminal = Parser::new(within(SIZE.rows, ROWS), within(SIZE.columns, COLUMNS), 0);
        terminal.process(b"$ attach\r\n");
        terminal.process(drawing.as_bytes());
        (terminal.screen().contents(), terminal.screen().cursor_position())
    }

    #[test]
    fn prompt_is_drawn_below_the_existing_terminal_content() {
        let drawing = draw(b"\x1b[2J\x1b[Hone\r\n\x1b[1mtwo\x1b[m\r\nlogin: ", SIZE);
        assert_eq!(shown(&drawing), ("$ attach\none\ntwo\nlogin: ".to_owned(), (3, 7)));
        let drawing = draw(b"1\r\n2\r\n3\r\n4\r\n5\r\n6\r\n7\r\n$ ls -l\x1b[3D", SIZE);
        assert_eq!(shown(&drawing), ("$ attach\n5\n6\n7\n$ ls -l".to_owned(), (4, 4)));
        let before = draw(b"1\r\n2\r\n3\r\n4\r\n5\r\n6\r\n7\r\n$ ", ScreenRequest { lines_before: 2, ..SIZE });
        assert!(before.contains("3\r\n4\r\n5") && !before.contains("2\r\n"), "{before:?}");
        assert_eq!(shown(&draw(b"", SIZE)), ("$ attach".to_owned(), (1, 0)));
    }

    #[test]
    fn full_screen_program_keeps_its_line_positions() {
        let drawing = draw(b"old\r\n\x1b[H\x1b[Jtop\r\n\r\nPID\r\n 17\x1b[2;1H", SIZE);
        assert_eq!(shown(&drawing), ("top\n\nPID\n 17".to_owned(), (1, 0)));
        let drawing = draw(b"$ vim\r\n\x1b[?1049h\x1b[Htext\x1b[5;1H-- INSERT --\x1b[1;3H", SIZE);
        assert_eq!(shown(&drawing), ("text\n\n\n\n-- INSERT --".to_owned(), (0, 2)));
        assert_eq!(shown(&(drawing + "\x1b[?1049l")).0, "$ attach", "what the terminal showed comes back");
    }

    /// Returns whether the drawing contains anything that a terminal may answer: anything except text, cursor
    /// movements, colours and modes.
    fn asks(drawing: &str) -> bool {
        let is_parameter = |c: char| ('\x20'..='\x3f').contains(&c);
        let is_silent = |sequence: &str| match sequence.strip_prefix('[') {
            Some(body) => body
                .trim_start_matches(is_parameter)
                .starts_with(['A', 'B', 'C', 'D', 'H', 'J', 'K', 'X', 'h', 'l', 'm', 'q']),
            None => sequence.starts_with(['7', '8', '=', '>']),
        };
        let mut sequences = drawing.split('\x1b').skip(1);
        sequences.any(|sequence| !is_silent(sequence)) || drawing.contains(['\x05', '\u{90}', '\u{9b}', '\u{9d}'])
    }

    /// Queries that terminals answer: status, cursor, model, size, colours, clipboard, terminfo, modes, answerback.
    const QUESTIONS: [&str; 12] = [
        "\x1b[5n",
        "\x1b[6n",
        "\x1b[?6n",
        "\x1b[c",
        "\x1b[>c",
        "\x1bZ",
        "\x1b[18t",
        "\x1b]11;?\x07",
        "\x1b]52;c;?\x1b\\",
        "\x1bP+q544e\x1b\\",
        "\x1b[?2026$p",
        "\x05",
    ];

    #[test]
    fn terminal_queries_are_not_replayed() {
        for question in QUESTIONS {
            for output in
                [format!("a{question}b"), format!("\x1b[?1049ha{question}b"), format!("a{question}b\r\nc\x1b[H")]
            {
                let drawing = draw(output.as_bytes(), SIZE);
                assert!(!asks(&drawing), "{question:?} in {drawing:?}");
                assert!(drawing.contains("ab"), "{question:?} takes text with it: {drawing:?}");
            }
            assert!(asks(question), "{question:?}");
        }
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_guest_output_is_drawn_without_terminal_queries(
            pieces in proptest::collection::vec(proptest::prop_oneof![
                "\x1b\\[[?>]?[0-9]{0,3}(;[0-9]{1,3})?[@-~]",
                "[ -~\r\n\t\x08äあ\u{301}\u{9b}]{1,30}",
                proptest::sample::select(QUESTIONS.to_vec()).prop_map(str::to_owned),
            ], 0..60),
            noise in proptest::collection::vec(proptest::num::u8::ANY, 0..60),
            (rows, columns) in (0_u16..30, 0_u16..60),
            lines_before in 0_u32..20,
        ) {
            let output = [pieces.concat().into_bytes(), noise].concat();
            let drawing = draw(&output, ScreenRequest { rows, columns, lines_before, is_text: false });
            proptest::prop_assert!(!asks(&drawing), "{:?}", drawing);
        }
    }
}
