//! Token classification for the parser: operators and their precedence, tokens that start an operand, and token names for errors.

use rnix::SyntaxKind as Kind;

use super::ast::BinaryOp;

/// An infix operator.
pub(super) struct Infix {
    /// `None` for `?`, whose right side is an attribute path, and for the pipe operators.
    pub(super) op: Option<BinaryOp>,
    /// The precedence level. Higher binds tighter.
    pub(super) level: u8,
    associativity: Associativity,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Associativity {
    Left,
    Right,
    /// Non-associative: `a < b < c` is an error.
    NonAssoc,
}

impl Infix {
    /// The minimum precedence of operators in the right operand.
    pub(super) fn right_level(&self) -> u8 {
        self.level + u8::from(self.associativity != Associativity::Right)
    }

    pub(super) fn is_non_associative(&self) -> bool {
        self.associativity == Associativity::NonAssoc
    }
}

/// The lowest precedence, that of the pipe operators.
pub(super) const LOWEST: u8 = 0;
/// The precedence of `!`, which binds looser than arithmetic.
pub(super) const NOT: u8 = 7;
/// The precedence of unary minus. Only application and selection bind tighter.
pub(super) const NEGATE: u8 = 12;

pub(super) fn infix(kind: Kind) -> Option<Infix> {
    use Associativity::{Left, NonAssoc, Right};
    let (op, level, associativity) = match kind {
        Kind::TOKEN_PIPE_LEFT | Kind::TOKEN_PIPE_RIGHT => (None, LOWEST, Left),
        Kind::TOKEN_IMPLICATION => (Some(BinaryOp::Implies), 1, Right),
        Kind::TOKEN_OR_OR => (Some(BinaryOp::Or), 2, Left),
        Kind::TOKEN_AND_AND => (Some(BinaryOp::And), 3, Left),
        Kind::TOKEN_EQUAL => (Some(BinaryOp::Equal), 4, NonAssoc),
        Kind::TOKEN_NOT_EQUAL => (Some(BinaryOp::NotEqual), 4, NonAssoc),
        Kind::TOKEN_LESS => (Some(BinaryOp::Less), 5, NonAssoc),
        Kind::TOKEN_LESS_OR_EQ => (Some(BinaryOp::LessOrEqual), 5, NonAssoc),
        Kind::TOKEN_MORE => (Some(BinaryOp::Greater), 5, NonAssoc),
        Kind::TOKEN_MORE_OR_EQ => (Some(BinaryOp::GreaterOrEqual), 5, NonAssoc),
        Kind::TOKEN_UPDATE => (Some(BinaryOp::Update), 6, Right),
        // Level 7 belongs to the prefix operator `!`.
        Kind::TOKEN_ADD => (Some(BinaryOp::Add), 8, Left),
        Kind::TOKEN_SUB => (Some(BinaryOp::Sub), 8, Left),
        Kind::TOKEN_MUL => (Some(BinaryOp::Mul), 9, Left),
        Kind::TOKEN_DIV => (Some(BinaryOp::Div), 9, Left),
        Kind::TOKEN_CONCAT => (Some(BinaryOp::Concat), 10, Right),
        Kind::TOKEN_QUESTION => (None, 11, NonAssoc),
        _ => return None,
    };
    Some(Infix { op, level, associativity })
}

/// Whether the token can start an operand, and so also a function argument or list element.
pub(super) fn starts_operand(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::TOKEN_IDENT
            | Kind::TOKEN_INTEGER
            | Kind::TOKEN_FLOAT
            | Kind::TOKEN_URI
            | Kind::TOKEN_STRING_START
            | Kind::TOKEN_PATH_ABS
            | Kind::TOKEN_PATH_HOME
            | Kind::TOKEN_PATH_REL
            | Kind::TOKEN_PATH_SEARCH
            | Kind::TOKEN_L_PAREN
            | Kind::TOKEN_L_BRACK
            | Kind::TOKEN_L_BRACE
            | Kind::TOKEN_REC
    )
}

/// Whether the token can start an attribute name.
pub(super) fn starts_attr(kind: Kind) -> bool {
    matches!(kind, Kind::TOKEN_IDENT | Kind::TOKEN_OR | Kind::TOKEN_STRING_START | Kind::TOKEN_INTERPOL_START)
}

/// Describes an expected token for an error message.
pub(super) fn describe(kind: Kind) -> &'static str {
    match kind {
        Kind::TOKEN_IDENT => "a name",
        Kind::TOKEN_ASSIGN => "'='",
        Kind::TOKEN_SEMICOLON => "';'",
        Kind::TOKEN_COLON => "':'",
        Kind::TOKEN_IN => "'in'",
        Kind::TOKEN_THEN => "'then'",
        Kind::TOKEN_ELSE => "'else'",
        Kind::TOKEN_L_BRACE => "'{'",
        Kind::TOKEN_R_BRACE | Kind::TOKEN_INTERPOL_END => "'}'",
        Kind::TOKEN_R_PAREN => "')'",
        Kind::TOKEN_STRING_END => "the end of the string",
        _ => "something else",
    }
}
