//! Estimates the work of compiling a regular expression from its syntax tree, in linear time.
//!
//! The weights follow measured compile times. One unit takes up to 4 µs in an unoptimized build.

use regex_syntax::ast::{
    Ast, ClassBracketed, ClassPerl, ClassPerlKind, ClassSet, ClassSetItem, ClassUnicode,
    ClassUnicodeKind, Flag, Flags, RepetitionKind, RepetitionRange,
};

/// The fixed cost of any pattern.
const BASE: u64 = 50;
/// The additional fixed cost of a pattern with a class that is not ASCII.
const UTF8_BASE: u64 = 120;
/// A literal character or an assertion.
const LITERAL: u64 = 2;
/// An operator, a group, or a character or range in brackets.
const SIMPLE: u64 = 6;
/// A class that covers nearly all of Unicode in a few ranges, such as `.` or `[^/]`.
const WIDE: u64 = 20;
/// `\d`, which has the digits of all scripts.
const DIGITS: u64 = 150;
/// A class with hundreds of ranges, such as `\w` or `\p{L}`.
const TABLE: u64 = 1500;
/// Folding the case of a class costs one unit per this many characters.
const FOLDED_PER_UNIT: u64 = 6;
/// The number of characters from which folding gets no slower: those above have no case.
const CASED_CHARACTERS: u64 = 0x2_0000;
/// The characters that folding visits in a class of letters. It skips ranges without any case.
const LETTERS: u64 = 0x4000;

/// The cost of a pattern or a part of it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Cost {
    /// Resolving classes and folding their case, which is done once whatever the repetition.
    translation: u64,
    /// Building the automaton, in which a counted repetition is written out.
    automaton: u64,
    /// The number of states that can be active at once, apart from those of literal text.
    pub(super) width: u64,
    /// Whether a class has characters of several bytes.
    is_multibyte: bool,
}

impl Cost {
    /// Returns the cost of a whole pattern. The parser limits the depth of the tree.
    pub(super) fn estimate(tree: &Ast) -> Self {
        let cost = Estimator::default().expression(tree);
        let translation = BASE + if cost.is_multibyte { UTF8_BASE } else { 0 };
        cost.plus(Self { translation, width: 1, ..Self::default() })
    }

    pub(super) fn total(self) -> u64 {
        self.translation.saturating_add(self.automaton)
    }

    fn atom(weight: u64, width: u64) -> Self {
        Self { translation: weight / 8 + 1, automaton: weight, width, is_multibyte: weight >= WIDE }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            translation: self.translation.saturating_add(other.translation),
            automaton: self.automaton.saturating_add(other.automaton),
            width: self.width.saturating_add(other.width),
            is_multibyte: self.is_multibyte || other.is_multibyte,
        }
    }

    fn repeated(self, count: u32) -> Self {
        Self {
            automaton: self.automaton.saturating_add(SIMPLE).saturating_mul(count.into()),
            width: self.width.max(1).saturating_mul(count.into()),
            ..self
        }
    }
}

/// The cost of a character class, and an upper bound of its number of characters.
type Class = (Cost, u64);

#[derive(Default)]
struct Estimator {
    /// Whether the flag `i` has been set so far. Its end is ignored, which overestimates.
    ignores_case: bool,
}

impl Estimator {
    fn expression(&mut self, tree: &Ast) -> Cost {
        match tree {
            Ast::Flags(set) => {
                self.note_flags(&set.flags);
                Cost::atom(LITERAL, 0)
            }
            // Without case, each letter becomes a class.
            Ast::Literal(_) if self.ignores_case => Cost::atom(2 * SIMPLE, 0),
            Ast::Empty(_) | Ast::Literal(_) | Ast::Assertion(_) => Cost::atom(LITERAL, 0),
            Ast::Dot(_) => Cost::atom(WIDE, 1),
            Ast::ClassPerl(class) => perl(class).0,
            Ast::ClassUnicode(class) => self.property(class).0,
            Ast::ClassBracketed(class) => Cost { width: 1, ..self.bracketed(class).0 },
            Ast::Repetition(repetition) => {
                let count = match repetition.op.kind {
                    RepetitionKind::Range(
                        RepetitionRange::Exactly(count)
                        | RepetitionRange::AtLeast(count)
                        | RepetitionRange::Bounded(_, count),
                    ) => count.max(1),
                    _ => 1,
                };
                self.expression(&repetition.ast).repeated(count)
            }
            Ast::Group(group) => {
                if let Some(flags) = group.flags() {
                    self.note_flags(flags);
                }
                self.expression(&group.ast).plus(Cost::atom(SIMPLE, 0))
            }
            Ast::Alternation(choice) => {
                self.sequence(&choice.asts).plus(Cost::atom(SIMPLE, choice.asts.len() as u64))
            }
            Ast::Concat(concat) => self.sequence(&concat.asts),
        }
    }

    fn sequence(&mut self, trees: &[Ast]) -> Cost {
        trees.iter().fold(Cost::default(), |sum, tree| sum.plus(self.expression(tree)))
    }

    fn note_flags(&mut self, flags: &Flags) {
        self.ignores_case |= flags.flag_state(Flag::CaseInsensitive) == Some(true);
    }

    /// Adds the cost of folding the case, which visits every character of the class.
    fn folded(&self, (cost, characters): Class) -> Class {
        let visited = if self.ignores_case { characters.min(CASED_CHARACTERS) } else { 0 };
        let folding = Cost { translation: visited / FOLDED_PER_UNIT, ..Cost::default() };
        (cost.plus(folding), characters)
    }

    fn property(&self, class: &ClassUnicode) -> Class {
        let is_letters = match &class.kind {
            ClassUnicodeKind::OneLetter(name) => matches!(name, 'L' | 'M' | 'N'),
            ClassUnicodeKind::Named(name) => {
                matches!(&**name, "L" | "Lu" | "Ll" | "M" | "N" | "Nd")
            }
            ClassUnicodeKind::NamedValue { .. } => false,
        };
        let characters = if is_letters && !class.negated { LETTERS } else { CASED_CHARACTERS };
        self.folded((Cost::atom(TABLE, 1), characters))
    }

    fn bracketed(&self, class: &ClassBracketed) -> Class {
        let (cost, characters) = self.folded(self.set(&class.kind));
        if class.negated {
            (cost.plus(Cost::atom(WIDE, 0)), CASED_CHARACTERS)
        } else {
            (cost, characters)
        }
    }

    fn set(&self, set: &ClassSet) -> Class {
        match set {
            ClassSet::Item(item) => self.item(item),
            ClassSet::BinaryOp(operation) => {
                union(self.folded(self.set(&operation.lhs)), self.folded(self.set(&operation.rhs)))
            }
        }
    }

    fn item(&self, item: &ClassSetItem) -> Class {
        let simple = Cost::atom(SIMPLE, 0);
        match item {
            ClassSetItem::Empty(_) | ClassSetItem::Literal(_) => (simple, 1),
            ClassSetItem::Range(range) => {
                let characters = u64::from(range.end.c).saturating_sub(range.start.c.into()) + 1;
                (if range.end.c.is_ascii() { simple } else { Cost::atom(WIDE, 0) }, characters)
            }
            ClassSetItem::Ascii(class) => {
                (Cost::atom(WIDE, 0), if class.negated { CASED_CHARACTERS } else { 128 })
            }
            ClassSetItem::Unicode(class) => self.property(class),
            ClassSetItem::Perl(class) => perl(class),
            ClassSetItem::Bracketed(class) => self.bracketed(class),
            ClassSetItem::Union(items) => {
                items.items.iter().map(|it| self.item(it)).fold(Class::default(), union)
            }
        }
    }
}

fn perl(class: &ClassPerl) -> Class {
    let (weight, characters) = match class.kind {
        ClassPerlKind::Space => (2 * WIDE, 32),
        ClassPerlKind::Digit => (DIGITS, 1024),
        ClassPerlKind::Word => (TABLE, LETTERS),
    };
    (Cost::atom(weight, 1), if class.negated { CASED_CHARACTERS } else { characters })
}

fn union(first: Class, second: Class) -> Class {
    (first.0.plus(second.0), first.1.saturating_add(second.1))
}
