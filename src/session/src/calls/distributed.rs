//! Sends transactions, commands and scripts whose keys are in several slots to the partition that coordinates them.

use super::Command;
use super::scripts::{locate, with_body};
use crate::acl::RunAs;
use crate::backend::Backend;
use crate::host::OpId;
use ringdove_commands::command::distributed::{self, Form, Request, RequestWriter};
use ringdove_commands::command::{CommandError, CommandSpec};
use ringdove_commands::op::{Op, Submitted};
use ringdove_core::dedup::RequestTag;
use ringdove_core::ids::MapId;
use ringdove_core::resp::{Proto, ReplyWriter};

/// A distributed transaction that is being built or sent.
#[derive(Debug)]
pub(crate) struct Distributed {
    pub request: RequestWriter,
    form: Form,
    proto: Proto,
    /// The tag of an exactly-once write.
    pub exactly_once: Option<RequestTag>,
}

impl Distributed {
    /// Creates a transaction without commands. `user` is the client's user, unless the client may do everything.
    pub fn new(form: Form, proto: Proto, user: Option<&RunAs>) -> Distributed {
        let request = user.map_or_else(RequestWriter::default, |it| {
            RequestWriter::new(it.version, it.user.name.as_bytes())
        });
        Distributed { request, form, proto, exactly_once: None }
    }

    /// Creates the transaction for a single command.
    pub fn of_command(
        command: &Command<'_>,
        user: Option<&RunAs>,
        backend: &mut impl Backend,
    ) -> Result<Distributed, CommandError> {
        let mut transaction = Distributed::new(Form::One, command.proto, user);
        transaction.add(command.map, command.spec, command.args, backend)?;
        Ok(transaction)
    }

    /// Adds a command on the keys of `map`.
    ///
    /// # Errors
    /// If the transaction becomes too large, or if its only command names an invalid script.
    pub fn add(
        &mut self,
        map: MapId,
        spec: &CommandSpec,
        args: &[&[u8]],
        backend: &mut impl Backend,
    ) -> Result<(), CommandError> {
        let name: MapId = backend.partition_table().places.name_of(map);
        match locate(spec, args, &mut self.request.version, backend) {
            Ok(Some(body)) => self.request.command(name, &with_body(spec, args, &body)),
            Err(error) if self.form == Form::One => return Err(error),
            // The partition finds the same error, and puts it in the right place of the reply.
            Ok(None) | Err(_) => self.request.command(name, args),
        }
        self.request.check_size()
    }

    /// Submits the transaction as one operation.
    pub fn submit(&self, op_id: OpId, backend: &mut impl Backend, out: &mut Vec<u8>) -> Submitted {
        self.request.with_words(&[b"RD.TX", b"RUN", self.form.word()], |args| {
            submit(op_id, args, self.proto, self.exactly_once, backend, out)
        })
    }
}

/// Submits `RD.TX RUN`, whose arguments may come from a QUIC client or an embedding program.
pub(super) fn submit(
    op_id: OpId,
    args: &[&[u8]],
    proto: Proto,
    exactly_once: Option<RequestTag>,
    backend: &mut impl Backend,
    out: &mut Vec<u8>,
) -> Submitted {
    let home = match args {
        _ if args.iter().map(|arg| arg.len()).sum::<usize>() > distributed::BYTES_MAX => {
            Err(distributed::too_large())
        }
        [_, b"RUN", _, words @ ..] => {
            Request::parse(words, backend.partition_table()).map(|request| request.home())
        }
        _ => Err(CommandError::Syntax),
    };
    match home {
        Ok((map, partition)) => backend.submit(
            op_id,
            Op { exactly_once, ..Op::new(distributed::SPEC, partition, map, proto, args) },
            out,
        ),
        Err(error) => {
            ReplyWriter::new(out, proto).error(&error.to_string());
            Submitted::Done
        }
    }
}
