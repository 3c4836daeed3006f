//! Checks the library's reading of Hebrew and Arabic. A core.

const BRACKETS: [(char, char); 3] = [('(', ')'), ('[', ']'), ('{', '}')];
/// Letters that stand only at the end of a word.
const FINAL_LETTERS: [char; 7] = ['ך', 'ם', 'ן', 'ף', 'ץ', 'ة', 'ى'];

fn is_right_to_left(letter: char) -> bool {
    matches!(letter, '\u{590}'..='\u{8ff}')
}

/// Turns the brackets that face away from their words. The library mirrors all brackets in such a line, although many files
/// already name the character that is meant, and not the one that is drawn.
pub(super) fn turn_brackets(line: String) -> String {
    if !line.contains(is_right_to_left) {
        return line;
    }
    let mut chars = Vec::from_iter(line.chars());
    for at in 0..chars.len() {
        let Some((open, close)) =
            BRACKETS.into_iter().find(|(open, close)| [*open, *close].contains(&chars[at]))
        else {
            continue;
        };
        let follows_word = touches_word(chars[..at].iter().rev());
        if follows_word != touches_word(chars[at + 1..].iter()) {
            chars[at] = if follows_word { close } else { open };
        }
    }
    String::from_iter(chars)
}

/// Whether a word begins here, perhaps after some punctuation.
fn touches_word<'a>(side: impl Iterator<Item = &'a char>) -> bool {
    side.take(5).take_while(|it| !it.is_whitespace()).any(|it| it.is_alphanumeric())
}

/// Whether many words are spelled backwards.
pub(super) fn is_reversed(text: &str) -> bool {
    let (mut backwards, mut forwards) = (0, 0);
    for word in text.split(|it| !is_right_to_left(it)).filter(|word| word.chars().count() > 2) {
        backwards += usize::from(word.starts_with(FINAL_LETTERS));
        forwards += usize::from(word.ends_with(FINAL_LETTERS));
    }
    4 * backwards > forwards
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brackets_face_their_words() {
        for (line, expected) in [
            ("מחיר )כולל מס(.", "מחיר (כולל מס)."),
            ("سعر ]5%[ f(x)", "سعر [5%] f(x)"),
            ("in ]0, 1[", "in ]0, 1["),
        ] {
            assert_eq!(turn_brackets(line.into()), expected);
            assert_eq!(turn_brackets(expected.into()), expected);
        }
    }

    #[test]
    fn text_in_drawing_order_is_noticed() {
        for text in ["שלום לכל אדם", "اللغة العربية"] {
            assert!(!is_reversed(text));
            assert!(is_reversed(&String::from_iter(text.chars().rev())));
        }
    }
}
