package controller

import (
	"fmt"
	"iter"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/controller/internal/readahead"
)

// maxDecodeAheadBytes is the stored size of the largest entry that is decoded ahead during a
// replay. It bounds memory use, because a thousand entries may be buffered and an entry with
// documents may take 8 MiB.
const maxDecodeAheadBytes = 4 << 10

// logEntry is a raft log entry that may already have been decoded.
type logEntry struct {
	*raft.Log
	env *codec.Envelope // nil if not decoded yet
}

func (l *logEntry) decode(p *codec.Packer) (codec.Envelope, error) {
	if l.env != nil {
		return *l.env, nil
	}
	return p.Unpack(l.Data)
}

// replay applies the commands whose log indexes lie between from and to, inclusive. It returns an
// error only if the log cannot be read.
func (f *fsm) replay(logs raft.LogStore, from, to uint64) error {
	for l, err := range f.readAheadCommands(logs, from, to) {
		if err == nil && l.env == nil {
			err = readLog(logs, l.Index, l.Log)
		}
		if err != nil {
			return err
		}
		f.apply(l) // A failure halts the FSM and is available from stopReason.
	}
	return nil
}

// readAheadCommands yields the commands in an index range, reading and decoding them ahead of the
// consumer. Entries that are large or cannot be decoded are yielded with only their index, and must
// be read again.
func (f *fsm) readAheadCommands(logs raft.LogStore, from, to uint64) iter.Seq2[*logEntry, error] {
	return readahead.Seq(func(put func(*logEntry) bool) error {
		for i := from; i <= to; i++ {
			l := new(raft.Log)
			if err := readLog(logs, i, l); err != nil {
				return err
			}
			if l.Type == raft.LogCommand && !put(f.decodeAhead(l)) {
				break
			}
		}
		return nil
	})
}

func (f *fsm) decodeAhead(l *raft.Log) *logEntry {
	if len(l.Data) <= maxDecodeAheadBytes {
		if env, err := f.packer.Unpack(l.Data); err == nil {
			return &logEntry{Log: l, env: &env}
		}
	}
	return &logEntry{Log: &raft.Log{Index: l.Index}}
}

func readLog(logs raft.LogStore, index uint64, l *raft.Log) error {
	if err := logs.GetLog(index, l); err != nil {
		return fmt.Errorf("cannot read log entry %d: %w", index, err)
	}
	return nil
}
