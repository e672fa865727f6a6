package controller

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/hashicorp/raft"
)

const (
	journalSize = 1 << 20
	// journalBlock is where records begin, so that a torn write cannot damage the record before it.
	journalBlock = 4 << 10
	markSize     = 16
)

// journal is a file with the newest entries of a FileStore. A write to it takes one sync, and one to bbolt takes two.
//
// It has a fixed size and is overwritten in rounds. Each round has a random mark, which stands in each of its records and in bbolt. The
// transaction that moves the entries to bbolt changes the mark there, and so ends the round.
//
// A record is one StoreLogs: mark (16), CRC-32C of the body (4), length of the body (4), body. The body is: commit index (8), index of the
// first entry (8), and for each entry its length (4) and what encodeLog writes.
type journal struct {
	path string
	used bool     // bbolt may have a mark
	file *os.File // nil: it was not made for writing
	mark []byte   // nil: it takes nothing until the next round
	end  int      // offset of the next record
	next uint64   // index of the next entry
}

// newMark returns the mark for the next round; nil: there is no file.
func (j *journal) newMark() []byte {
	if j.file == nil {
		return nil
	}
	mark := make([]byte, markSize)
	_, _ = rand.Read(mark) // never fails
	return mark
}

// create writes all blocks, so that later writes change no metadata. bbolt must have no mark.
func (j *journal) create() error {
	dir, err := os.Open(filepath.Dir(j.path))
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }() // nothing was written to it
	f, err := os.OpenFile(j.path, os.O_WRONLY|os.O_CREATE|syscall.O_DSYNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(make([]byte, journalSize))
	if err = errors.Join(err, f.Sync(), dir.Sync()); err != nil {
		return errors.Join(err, f.Close(), os.Remove(j.path))
	}
	j.file, j.used = f, true
	return nil
}

// begin begins a round, once bbolt has its mark and the entry before next.
func (j *journal) begin(mark []byte, next uint64) { j.mark, j.end, j.next = mark, 0, next }

// stop ends the round: the next entries go to bbolt.
func (j *journal) stop() { j.mark = nil }

// append writes entries to the disk. It takes none, and reports that, if they do not fit or do not continue the log.
func (j *journal) append(logs []*raft.Log, commit uint64) (taken bool, err error) {
	if j.mark == nil || len(logs) == 0 {
		return false, nil
	}
	body := append(indexKey(commit), indexKey(j.next)...)
	for i, l := range logs {
		if l.Index != j.next+uint64(i) || len(body)+len(l.Data) > journalSize {
			return false, nil
		}
		entry := encodeLog(l)
		body = append(binary.BigEndian.AppendUint32(body, uint32(len(entry))), entry...)
	}
	record := append(make([]byte, 0, recordSize(len(body))), j.mark...)
	if j.end+cap(record) > journalSize {
		return false, nil
	}
	record = binary.BigEndian.AppendUint32(record, logSum(0, body))
	record = binary.BigEndian.AppendUint32(record, uint32(len(body)))
	record = append(record, body...)[:cap(record)]
	if _, err := j.file.WriteAt(record, int64(j.end)); err != nil {
		j.stop() // it is unknown what the disk has
		return false, err
	}
	j.end, j.next = j.end+len(record), j.next+uint64(len(logs))
	return true, nil
}

// recordSize is what a record with such a body takes, in whole blocks.
func recordSize(body int) int {
	return (markSize + 8 + body + journalBlock - 1) / journalBlock * journalBlock
}

// read returns the entries of the round with that mark, and their commit index.
func (j *journal) read(mark []byte) (logs []*raft.Log, commit uint64, err error) {
	j.used = true
	f, err := os.OpenFile(j.path, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, 0, fmt.Errorf("%w: its journal %q is missing", ErrCorrupt, j.path)
	}
	if err != nil {
		return nil, 0, err
	}
	// A process that was killed in a write may have left a record that is not yet on the disk.
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return nil, 0, err
	}
	data, err := os.ReadFile(j.path)
	if err != nil {
		return nil, 0, err
	}
	if len(data) < journalSize {
		return nil, 0, fmt.Errorf("%w: its journal %q was cut short, to %d octets of %d", ErrCorrupt, j.path, len(data), journalSize)
	}
	if logs, commit, err = readRecords(data, mark); err != nil {
		return nil, 0, fmt.Errorf("its journal %q: %w", j.path, err)
	}
	return logs, commit, nil
}

// readRecords reads up to the first record that is not whole. Only the last one can be torn: one behind it means damage.
func readRecords(data, mark []byte) (logs []*raft.Log, commit uint64, err error) {
	for len(data) >= journalBlock && bytes.HasPrefix(data, mark) {
		size, body := int(binary.BigEndian.Uint32(data[markSize+4:])), data[markSize+8:]
		if size < 16 || size > len(body) || logSum(0, body[:size]) != binary.BigEndian.Uint32(data[markSize:]) {
			break
		}
		commit = max(commit, binary.BigEndian.Uint64(body))
		for index, rest := binary.BigEndian.Uint64(body[8:]), body[16:size]; len(rest) >= 4; index++ {
			end, l := 4+min(int(binary.BigEndian.Uint32(rest)), len(rest)-4), &raft.Log{}
			if err := decodeLog(index, rest[4:end], l); err != nil {
				return nil, 0, err
			}
			logs, rest = append(logs, l), rest[end:]
		}
		data = data[min(len(data), recordSize(size)):]
	}
	if bytes.Contains(data[min(len(data), journalBlock):], mark) {
		return nil, 0, fmt.Errorf("%w: a record is damaged", ErrCorrupt)
	}
	return logs, commit, nil
}

func (j *journal) close() error {
	j.stop()
	if j.file == nil {
		return nil
	}
	return j.file.Close()
}
