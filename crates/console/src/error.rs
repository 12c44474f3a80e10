//! Why a request failed, and how the user is told.

use crate::language::Language;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use resp::ErrorKind;

/// A failure of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Error {
    /// The user must log in first.
    LoginRequired,
    /// The node's error reply.
    Reply(String),
    /// There is no connection to the node, for this reason. Nothing was sent.
    Unreachable(String),
    /// The connection ended or timed out before the reply, so the command may have been executed.
    NoReply,
    /// The reply is above `connection::REPLY_BYTES_MAX`.
    ReplyTooLarge,
    /// The reply isn't what the command is documented to return.
    Malformed(String),
    /// The user's input can't be used. The text is in the user's language.
    Input(String),
}

impl Error {
    /// Whether the node replied with an error of this kind.
    pub(crate) fn is(&self, kind: ErrorKind) -> bool {
        matches!(self, Self::Reply(text) if ErrorKind::of(text) == kind)
    }

    /// Whether the user lacks a permission.
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self, Self::Reply(text) if ErrorKind::of(text).is_denied())
    }

    /// A sentence for the user.
    pub(crate) fn message(&self, language: Language) -> String {
        match self {
            Self::LoginRequired => tr!(language, "Log in to continue.", "请先登录。"),
            Self::Reply(text) | Self::Input(text) => text.clone(),
            Self::Unreachable(why) => {
                tr!(language, "The node can't be reached: {why}.", "无法连接节点：{why}。")
            }
            Self::NoReply => tr!(
                language,
                "The node didn't reply. If the command was a write, it may have been executed.",
                "节点没有回复。如果这是写命令，它可能已经执行。"
            ),
            Self::ReplyTooLarge => {
                let limit = crate::format::bytes(crate::connection::REPLY_BYTES_MAX as u64);
                tr!(
                    language,
                    "The reply is larger than the console's limit of {limit}. Ask for a part of it.",
                    "回复超过了控制台的 {limit} 上限，请分段读取。"
                )
            }
            Self::Malformed(why) => tr!(language, "The reply can't be read: {why}.", "无法解析回复：{why}。"),
        }
    }
}

/// The result of a handler. Every error but `LoginRequired` is shown in the page, where it occurred.
pub(crate) type Handled = Result<Response, LoginRequired>;

/// Tells a script that its user must log in. The script reloads the page, which shows the form.
#[derive(Debug)]
pub(crate) struct LoginRequired;

impl IntoResponse for LoginRequired {
    fn into_response(self) -> Response {
        (StatusCode::UNAUTHORIZED, "log in first\n").into_response()
    }
}
