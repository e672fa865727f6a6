package controller

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// A backup consists of the line backupMagic, a line with the BackupHead as JSON, a snapshot, and
// the SHA-256 hash of all preceding bytes.
const (
	backupMagic = "tidegate backup 1\n"
	maxBackup   = 1 << 30
)

// gzipMagic begins every gzip file (RFC 1952 section 2.3.1).
const gzipMagic = "\x1f\x8b"

// ErrForeign means that a backup belongs to another cluster.
var ErrForeign = errors.New("backup of another cluster")

// ErrNotEmpty means that the data directory already contains data.
var ErrNotEmpty = errors.New("the data directory is not empty")

// BackupHead is the metadata of a backup.
type BackupHead struct {
	Cluster string       `json:"cluster"`
	Level   policy.Level `json:"level"`
	Index   record.Index `json:"index"`
	At      time.Time    `json:"at"` // time of the backup's last entry
	Node    string       `json:"node"`
	Version string       `json:"version"`
}

// Backup holds the contents of a backup file, as returned by ReadBackup.
type Backup struct {
	BackupHead

	// Digest is the SHA-256 hash of the file, excluding the trailing hash itself.
	Digest [32]byte
	State  *policy.State
	// History is the extra data that was passed to BackupWithHistory. It is empty in other backups.
	History string
}

// Backup writes this node's State to w. The backup contains no secrets, only the hashes of tokens
// and the names of router passwords.
func (c *Controller) Backup(w io.Writer) (BackupHead, error) { return c.BackupWithHistory(w, nil) }

// MaxBackupHistory is the approximate size limit, in bytes, of the history data in a backup. It
// leaves room for the largest possible State.
const MaxBackupHistory = maxBackup / 2

// writeBackupHeader writes the first two lines of a backup. The history is added as an extra JSON
// field, so that older versions can still read the rest of the backup.
func writeBackupHeader(w io.Writer, head []byte, history func(io.Writer) error) error {
	if history == nil {
		_, err := fmt.Fprintf(w, "%s%s\n", backupMagic, head)
		return err
	}
	if _, err := fmt.Fprintf(w, `%s%s,"history":"`, backupMagic, bytes.TrimSuffix(head, []byte("}"))); err != nil {
		return err
	}
	encoder := base64.NewEncoder(base64.StdEncoding, w)
	if err := errors.Join(history(encoder), encoder.Close()); err != nil {
		return err
	}
	_, err := io.WriteString(w, "\"}\n")
	return err
}

// BackupWithHistory is like Backup, but also includes data from outside the State. It calls the
// function history, if not nil, to write that data.
func (c *Controller) BackupWithHistory(w io.Writer, history func(io.Writer) error) (BackupHead, error) {
	s := c.State()
	head := BackupHead{Cluster: c.cfg.Cluster, Level: s.Level(), Index: s.Index(), At: s.At(), Node: c.cfg.NodeID, Version: c.cfg.Version}
	if err := c.fsm.stopReason(); err != nil {
		return head, fmt.Errorf("%w: %w", ErrStopped, err)
	}
	line, err := json.Marshal(head)
	if err != nil {
		return head, fmt.Errorf("cannot write backup: %w", err)
	}
	sum := sha256.New()
	out := io.MultiWriter(w, sum)
	err = writeBackupHeader(out, line, history)
	if err == nil {
		err = codec.WriteSnapshot(out, s, nil)
	}
	if err == nil {
		_, err = w.Write(sum.Sum(nil))
	}
	if err != nil {
		return head, fmt.Errorf("cannot write backup: %w", err)
	}
	return head, nil
}

// ReadBackup reads a backup and verifies its checksum. It rejects a backup that was modified or
// truncated.
func ReadBackup(r io.Reader) (*Backup, error) {
	data, err := io.ReadAll(io.LimitReader(r, maxBackup+1))
	if err != nil {
		return nil, fmt.Errorf("cannot read backup: %w", err)
	}
	if bytes.HasPrefix(data, []byte(gzipMagic)) {
		return nil, errors.New("cannot read backup: it is compressed with gzip; unpack it, as in: gzip -dc FILE | tidegate cluster restore -")
	}
	rest, ok := bytes.CutPrefix(data, []byte(backupMagic))
	if !ok || len(data) > maxBackup {
		return nil, fmt.Errorf("cannot read backup: the file is not a tidegate backup, or it is %w", ErrCorrupt)
	}
	if len(rest) < sha256.Size {
		return nil, fmt.Errorf("cannot read backup: it is truncated: %w", ErrCorrupt)
	}
	b := &Backup{Digest: sha256.Sum256(data[:len(data)-sha256.Size])}
	if !bytes.HasSuffix(data, b.Digest[:]) {
		return nil, fmt.Errorf("cannot use backup: its checksum is wrong, so it was modified or truncated: %w", ErrCorrupt)
	}
	line, snap, _ := bytes.Cut(rest[:len(rest)-sha256.Size], []byte("\n"))
	head := struct {
		*BackupHead
		History []byte `json:"history"`
	}{BackupHead: &b.BackupHead}
	if err := json.Unmarshal(line, &head); err != nil {
		return nil, fmt.Errorf("cannot read the backup header: %w: %w", ErrCorrupt, err)
	}
	b.History = string(head.History)
	if b.State, err = codec.ReadSnapshot(bytes.NewReader(snap)); err != nil {
		return nil, fmt.Errorf("cannot use backup of version %s at level %d: %w", b.Version, b.Level, err)
	}
	return b, nil
}

// recoveryLogStore wraps the log store for raft.RecoverCluster. That function deletes all entries
// even if there are none, and a store may misinterpret the resulting empty range.
type recoveryLogStore struct{ raftStore }

// DeleteRange implements raft.LogStore.
func (r recoveryLogStore) DeleteRange(first, last uint64) error {
	if last == 0 {
		return nil
	}
	return r.raftStore.DeleteRange(first, last)
}

// Recovered describes the result of Controller.Recover.
type Recovered struct {
	Index   record.Index
	At      time.Time
	Removed []string // names of the removed members
	State   *policy.State
}

// Recover makes this node the only member of its cluster. The node must not be running. All entries
// in its log take effect, including uncommitted ones, and entries that only other nodes had are
// lost.
func (c *Controller) Recover(reason string) (Recovered, error) {
	var out Recovered
	if empty, err := c.Empty(); err != nil || empty {
		return out, errors.Join(errors.New("cannot recover: the data directory has no data"), err)
	}
	if why := c.storedDivergence(); why != "" {
		// A diverged node would stop again at once, and its State is not the one that the cluster
		// decided.
		return out, fmt.Errorf("cannot recover: %w%s; recover from another surviving node, or restore a backup", ErrDiverged,
			divergenceDetail(why))
	}
	if c.storedSecondClusterSender() != "" {
		return out, fmt.Errorf("cannot recover: %w; recover from another surviving node, or restore a backup", errSecondCluster)
	}
	last, err := c.fsm.replayWholeLog(c.stores)
	if err != nil {
		return out, err
	}
	s := c.State()
	if s.Level() >= policy.LevelMembers {
		if out.Removed, err = c.removeOtherMembers(s, last, reason); err != nil {
			return out, err
		}
	}
	f := newFSM(c.log, c.packer, func(uint64, *policy.State) {})
	_, t := raft.NewInmemTransport(raft.ServerAddress(c.self.RaftAddress))
	defer func() { _ = t.Close() }() // An in-memory transport holds no resources.
	alone := raft.Configuration{Servers: []raft.Server{{
		Suffrage: raft.Voter, ID: raft.ServerID(c.self.ID), Address: raft.ServerAddress(c.self.RaftAddress),
	}}}
	store := recoveryLogStore{raftStore{c.stores.Log}}
	if err := raft.RecoverCluster(c.raftConfig(), f, store, c.stores.Stable, c.stores.Snapshots, t, alone); err != nil {
		return out, fmt.Errorf("cannot recover: %w", errors.Join(err, f.stopReason()))
	}
	// The node must be able to lead, even if it had not copied the whole log.
	if err := storeAdmitted(c.stores.Stable); err != nil {
		return out, fmt.Errorf("cannot recover: %w", err)
	}
	out.State = f.state.Load()
	out.Index, out.At = out.State.Index(), out.State.At()
	return out, f.stopReason()
}

// replayWholeLog applies the whole log to the FSM, including uncommitted entries, and returns the
// last entry.
func (f *fsm) replayWholeLog(stores Stores) (last raft.Log, err error) {
	metas, err := stores.Snapshots.List()
	if err != nil {
		return last, fmt.Errorf("cannot list snapshots: %w", err)
	}
	if len(metas) > 0 {
		if err := f.restoreNewestSnapshot(stores.Snapshots, metas); err != nil {
			return last, err
		}
		last.Index, last.Term = metas[0].Index, metas[0].Term
	}
	end, err := stores.Log.LastIndex()
	if err != nil {
		return last, fmt.Errorf("cannot read last index: %w", err)
	}
	for i := last.Index + 1; i <= end; i++ {
		var l raft.Log
		if err := readLog(stores.Log, i, &l); err != nil {
			return last, err
		}
		if l.Type == raft.LogCommand {
			f.Apply(&l)
		}
		last = l
	}
	return last, f.stopReason()
}

// removeOtherMembers appends a log entry that removes all other members from the State, and returns
// their names. Without that entry, the leader would add them to the raft configuration again.
func (c *Controller) removeOtherMembers(s *policy.State, last raft.Log, reason string) (names []string, err error) {
	it := codec.Item{By: record.Principal("member/" + c.self.ID), Reason: "recovered as the only survivor: " + reason}
	for m := range s.Members() {
		if m.Name != c.self.ID {
			it.Changes = append(it.Changes, &policy.RemoveMember{Name: m.Name})
			names = append(names, m.Name)
		}
	}
	if names == nil {
		return nil, nil
	}
	body, err := codec.PackItem(it)
	if err != nil {
		return nil, err
	}
	data, err := c.packer.Pack(s.Index(), s.At(), [][]byte{body})
	if err != nil {
		return nil, err
	}
	if err := c.stores.Log.StoreLog(&raft.Log{Index: last.Index + 1, Term: max(last.Term, 1), Type: raft.LogCommand, Data: data}); err != nil {
		return nil, fmt.Errorf("cannot write to the raft log: %w", err)
	}
	return names, nil
}
