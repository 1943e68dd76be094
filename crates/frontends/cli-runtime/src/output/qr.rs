//! QR codes on the terminal.

use qrcode::{Color, EcLevel, QrCode};

/// Width of the quiet zone that scanners need around the code, in modules.
const MARGIN: usize = 2;
/// Black on white, regardless of the terminal's colours.
const BLACK_ON_WHITE: &str = "\x1b[38;5;16;48;5;231m";
const RESET_COLOURS: &str = "\x1b[0m";

/// Renders a QR code with two rows of modules per line. Returns `None` if the text is too long.
pub fn qr_code(text: &str) -> Option<String> {
    let code = QrCode::with_error_correction_level(text, EcLevel::L).ok()?;
    let (width, modules) = (code.width(), code.to_colors());
    let is_dark = |x: usize, y: usize| {
        let (x, y) = (x.wrapping_sub(MARGIN), y.wrapping_sub(MARGIN));
        x < width && y < width && modules[y * width + x] == Color::Dark
    };
    let all = width + 2 * MARGIN;
    let mut lines = String::new();
    for y in (0..all).step_by(2) {
        lines.push_str(BLACK_ON_WHITE);
        lines.extend((0..all).map(|x| match (is_dark(x, y), is_dark(x, y + 1)) {
            (true, true) => '█',
            (true, false) => '▀',
            (false, true) => '▄',
            (false, false) => ' ',
        }));
        lines.push_str(RESET_COLOURS);
        lines.push('\n');
    }
    Some(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_is_square_with_its_three_corners() {
        let text = qr_code("https://node-1.example.com:8443/node-1#in=0123456789abcdef").unwrap();
        let plain = text.replace(BLACK_ON_WHITE, "").replace(RESET_COLOURS, "");
        let lines: Vec<Vec<char>> = plain.lines().map(|line| line.chars().collect()).collect();
        let width = lines[0].len();
        assert_eq!(lines.len(), width.div_ceil(2));
        assert!(lines.iter().all(|line| line.len() == width));
        // The top edge of a finder pattern is seven dark modules, followed by a light one.
        let edge = |from: usize| lines[1][from..from + 7].iter().collect::<String>();
        assert_eq!(edge(MARGIN), "█▀▀▀▀▀█");
        assert_eq!(edge(width - MARGIN - 7), "█▀▀▀▀▀█");
        assert_eq!((lines[1][MARGIN - 1], lines[0][MARGIN]), (' ', ' '));
        assert!(qr_code(&"x".repeat(5000)).is_none());
    }
}
