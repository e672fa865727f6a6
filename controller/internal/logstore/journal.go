package logstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/tidegate/tidegate/controller/internal/codec"
)

const (
	journalSuffix = "-journal"
	journalSize   = 1 << 20
	// journalBlock is the alignment of the journal's records, which keeps a torn write from
	// damaging the previous record.
	journalBlock = 4 << 10
	markSize     = 16
)

// journalMarkKey returns the bbolt key that stores the journal's mark: the 16 bytes with which each
// valid journal record begins. If the key is absent, the journal has no valid records.
func journalMarkKey() []byte { return []byte("journal") }

// importJournal moves log entries from a write-ahead journal into bbolt. Only older versions write
// such a journal, and they leave entries in it if they are killed.
//
// Each journal record holds one StoreLogs call. With sizes in bytes, it consists of the mark (16),
// the CRC-32C of the body (4), the length of the body (4) and the body. The body consists of the
// commit index (8), the index of the first entry (8), and for each entry its length (4) and the
// output of encodeLog.
func importJournal(tx *bbolt.Tx, path string) error {
	meta := tx.Bucket(metaBucket())
	mark := meta.Get(journalMarkKey())
	if mark == nil {
		return nil
	}
	data, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w: its journal %q is missing", codec.ErrCorrupt, path)
	case err != nil:
		return err
	case len(data) < journalSize:
		return fmt.Errorf("%w: its journal %q is truncated to %d of %d bytes", codec.ErrCorrupt, path, len(data), journalSize)
	}
	logs, commit, err := readJournalRecords(data, mark)
	if err != nil {
		return fmt.Errorf("its journal %q: %w", path, err)
	}
	if len(logs) > 0 && logs[0].Index != boundaryIndex(tx, (*bbolt.Cursor).Last)+1 {
		return fmt.Errorf("%w: its journal %q does not continue from the last log entry", codec.ErrCorrupt, path)
	}
	return errors.Join(putLogs(tx, logs, commit), meta.Delete(journalMarkKey()))
}

// journalRecordSize returns the size of a journal record with a body of the given length, rounded
// up to whole blocks.
func journalRecordSize(body int) int {
	return (markSize + 8 + body + journalBlock - 1) / journalBlock * journalBlock
}

// readJournalRecords returns the entries and the highest commit index in the journal, up to the
// first incomplete record. Only the last record can be torn, so it returns codec.ErrCorrupt if
// another record follows.
func readJournalRecords(data, mark []byte) (logs []*raft.Log, commit uint64, err error) {
	for len(data) >= journalBlock && bytes.HasPrefix(data, mark) {
		size, body := int(binary.BigEndian.Uint32(data[markSize+4:])), data[markSize+8:]
		if size < 16 || size > len(body) || logChecksum(0, body[:size]) != binary.BigEndian.Uint32(data[markSize:]) {
			break
		}
		commit = max(commit, binary.BigEndian.Uint64(body))
		for index, rest := binary.BigEndian.Uint64(body[8:]), body[16:size]; len(rest) >= 4; index++ {
			end := 4 + min(int(binary.BigEndian.Uint32(rest)), len(rest)-4)
			l := &raft.Log{}
			if err := decodeLog(index, rest[4:end], l); err != nil {
				return nil, 0, err
			}
			logs, rest = append(logs, l), rest[end:]
		}
		data = data[min(len(data), journalRecordSize(size)):]
	}
	if bytes.Contains(data[min(len(data), journalBlock):], mark) {
		return nil, 0, fmt.Errorf("%w: a record is damaged", codec.ErrCorrupt)
	}
	return logs, commit, nil
}
