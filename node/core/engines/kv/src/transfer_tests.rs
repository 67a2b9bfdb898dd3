//! Tests of copies, moves, the trash and questions.
