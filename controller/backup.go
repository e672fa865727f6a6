package controller

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
)

// A backup is a line that says what it is, a line of JSON that says of what, a snapshot, and the SHA-256 of all that.
const (
	backupMagic = "tidegate backup 1\n"
	maxBackup   = 1 << 30
)

// ErrForeign is a backup of another cluster.
var ErrForeign = errors.New("backup of another cluster")

// ErrNotEmpty is a data directory that holds something already.
var ErrNotEmpty = errors.New("the data directory is not empty")

// BackupHead says what a backup is of.
type BackupHead struct {
	Cluster string       `json:"cluster"`
	Level   policy.Level `json:"level"`
	Index   policy.Index `json:"index"`
	At      time.Time    `json:"at"` // of the last entry in it
	Node    string       `json:"node"`
	Version string       `json:"version"`
}

// Backup is what was read from one.
type Backup struct {
	BackupHead

	Digest [32]byte // of the whole file but itself
	State  *policy.State
	// History is what BackupWithHistory was given; empty in other backups.
	History string
}

// Backup writes this node's State. Secrets are not in it: of tokens there are hashes, of routers' passwords names.
func (c *Controller) Backup(w io.Writer) (BackupHead, error) { return c.BackupWithHistory(w, nil) }

// MaxBackupHistory is about how many bytes of history fit into a backup beside the largest State.
const MaxBackupHistory = maxBackup / 2

// writeHead writes the first two lines. The history is one more field of the JSON, so that older versions read the rest of the backup.
func writeHead(w io.Writer, head []byte, history func(io.Writer) error) error {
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

// BackupWithHistory is Backup with data from outside the State, which history writes. It may be nil.
func (c *Controller) BackupWithHistory(w io.Writer, history func(io.Writer) error) (BackupHead, error) {
	s := c.State()
	head := BackupHead{Cluster: c.cfg.Cluster, Level: s.Level(), Index: s.Index(), At: s.At(), Node: c.cfg.NodeID, Version: c.cfg.Version}
	if err := c.fsm.stoppedBy(); err != nil {
		return head, fmt.Errorf("%w: %w", ErrStopped, err)
	}
	line, err := json.Marshal(head)
	if err != nil {
		return head, fmt.Errorf("cannot write backup: %w", err)
	}
	sum := sha256.New()
	out := io.MultiWriter(w, sum)
	err = writeHead(out, line, history)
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

// ReadBackup reads a backup, and refuses one that was changed or cut short.
func ReadBackup(r io.Reader) (*Backup, error) {
	data, err := io.ReadAll(io.LimitReader(r, maxBackup+1))
	if err != nil {
		return nil, fmt.Errorf("cannot read backup: %w", err)
	}
	rest, ok := bytes.CutPrefix(data, []byte(backupMagic))
	if !ok || len(data) > maxBackup {
		return nil, fmt.Errorf("cannot read backup: the file is not a tidegate backup, or it is %w", ErrCorrupt)
	}
	if len(rest) < sha256.Size {
		return nil, fmt.Errorf("cannot read backup: it was cut short: %w", ErrCorrupt)
	}
	b := &Backup{Digest: sha256.Sum256(data[:len(data)-sha256.Size])}
	if !bytes.HasSuffix(data, b.Digest[:]) {
		return nil, fmt.Errorf("cannot use backup: it was changed or cut short, its checksum is wrong: %w", ErrCorrupt)
	}
	line, snap, _ := bytes.Cut(rest[:len(rest)-sha256.Size], []byte("\n"))
	head := struct {
		*BackupHead
		History []byte `json:"history"`
	}{BackupHead: &b.BackupHead}
	if err := json.Unmarshal(line, &head); err != nil {
		return nil, fmt.Errorf("cannot read the head of the backup: %w: %w", ErrCorrupt, err)
	}
	b.History = string(head.History)
	if b.State, err = codec.ReadSnapshot(bytes.NewReader(snap)); err != nil {
		return nil, fmt.Errorf("cannot use backup of version %s at level %d: %w", b.Version, b.Level, err)
	}
	return b, nil
}

// indexLeap is how far a restored log goes on behind the backup: further than anything that a speaker has heard since, which
// would take what it is told for old otherwise. Of the 2^32 entries that a route's MED can tell apart it costs 0.4 %.
const indexLeap = 1 << 24

// Empty reports whether the data directory holds no data yet.
func (c *Controller) Empty() (bool, error) {
	has, err := raft.HasExistingState(c.stores.Log, c.stores.Stable, c.stores.Snapshots)
	return !has, err
}

// Restore fills the data directory of this node, which never ran, with a backup. Each node of the cluster that begins with it does the
// same, with the same backup and the same list of members, before any is started: they come to the same, to the octet.
func (c *Controller) Restore(b *Backup) error {
	if b.Cluster != c.cfg.Cluster {
		return fmt.Errorf("cannot restore the backup of cluster %q into %q: %w", b.Cluster, c.cfg.Cluster, ErrForeign)
	}
	if empty, err := c.Empty(); err != nil || !empty {
		return errors.Join(fmt.Errorf("cannot restore: %w", ErrNotEmpty), err)
	}
	s, err := c.restored(b)
	if err != nil {
		return err
	}
	_, t := raft.NewInmemTransport(raft.ServerAddress(c.self.RaftAddress)) // the store asks it how addresses are written
	defer func() { _ = t.Close() }()                                       // nothing was opened
	sink, err := c.stores.Snapshots.Create(raft.SnapshotVersionMax, uint64(s.Index()), 1, c.configuration(), uint64(s.Index()), t)
	if err != nil {
		return fmt.Errorf("cannot make snapshot: %w", err)
	}
	if err := (&snapshot{state: s}).Persist(sink); err != nil {
		return err
	}
	if err := c.stores.Stable.SetUint64([]byte("CurrentTerm"), 1); err != nil {
		return fmt.Errorf("cannot write the term: %w", err)
	}
	return nil
}

// restored is the State of the backup with the members that begin with it. That it was restored stands in the audit.
func (c *Controller) restored(b *Backup) (*policy.State, error) {
	var changes []policy.Change
	begin := map[string]bool{}
	// Each node reads the list from its own file, in whatever order it stands there, and the audit chain tells orders apart.
	members := slices.SortedFunc(slices.Values(c.cfg.Members), func(a, b Member) int { return strings.Compare(a.ID, b.ID) })
	for _, m := range members {
		begin[m.ID] = true
		changes = append(changes, &policy.PutMember{Member: policy.Member{Name: m.ID, RaftAddress: m.RaftAddress, APIAddress: m.APIAddress}})
	}
	for m := range b.State.Members() {
		if !begin[m.Name] {
			changes = append(changes, &policy.RemoveMember{Name: m.Name})
		}
	}
	if b.State.Level() < policy.LevelMembers {
		changes = []policy.Change{&policy.PutLease{}} // the members are written down when the cluster is finalized
	}
	e := policy.Entry{
		Index: b.State.Index() + indexLeap, At: b.State.At(), By: "member/restore", Digest: b.Digest,
		Reason: fmt.Sprintf("restored from the backup of entry %d, made by %s", b.Index, b.Node),
	}
	s, err := b.State.Apply(e, changes)
	if err != nil {
		return nil, fmt.Errorf("cannot restore: %w", err)
	}
	return s, nil
}

// recovering is the log as raft sees it when it recovers: it deletes all entries, also when there is none, which a store may take
// for something else.
type recovering struct{ raftStore }

// DeleteRange implements raft.LogStore.
func (r recovering) DeleteRange(first, last uint64) error {
	if last == 0 {
		return nil
	}
	return r.raftStore.DeleteRange(first, last)
}

// Recovered is what a recovery did.
type Recovered struct {
	Index   policy.Index
	At      time.Time
	Removed []string // the members that are lost
	State   *policy.State
}

// Recover makes this node, which does not run, the only member of its cluster. All that is in its log counts from then on, also
// what was never committed; what only the others had is lost.
func (c *Controller) Recover(reason string) (Recovered, error) {
	var out Recovered
	if empty, err := c.Empty(); err != nil || empty {
		return out, errors.Join(errors.New("cannot recover: the data directory has no data"), err)
	}
	if why := c.diverged(); why != "" { // it would stop again at once, and what it holds is nobody's decision
		return out, fmt.Errorf("cannot recover: %w%s; take another survivor, or restore a backup", ErrDiverged, divergenceDetail(why))
	}
	last, err := c.replayAll()
	if err != nil {
		return out, err
	}
	s := c.State()
	if s.Level() >= policy.LevelMembers {
		if out.Removed, err = c.removeOthers(s, last, reason); err != nil {
			return out, err
		}
	}
	f := newFSM(c.log, c.packer, func(uint64, *policy.State) {})
	_, t := raft.NewInmemTransport(raft.ServerAddress(c.self.RaftAddress))
	defer func() { _ = t.Close() }() // nothing was opened
	alone := raft.Configuration{Servers: []raft.Server{{
		Suffrage: raft.Voter, ID: raft.ServerID(c.self.ID), Address: raft.ServerAddress(c.self.RaftAddress),
	}}}
	store := recovering{raftStore{c.stores.Log}}
	if err := raft.RecoverCluster(c.raftConfig(), f, store, c.stores.Stable, c.stores.Snapshots, t, alone); err != nil {
		return out, fmt.Errorf("cannot recover: %w", errors.Join(err, f.stoppedBy()))
	}
	out.State = f.state.Load()
	out.Index, out.At = out.State.Index(), out.State.At()
	return out, f.stoppedBy()
}

// replayAll brings the FSM to the end of the log, committed or not, and returns its last entry.
func (c *Controller) replayAll() (last raft.Log, err error) {
	metas, err := c.stores.Snapshots.List()
	if err != nil {
		return last, fmt.Errorf("cannot list snapshots: %w", err)
	}
	if len(metas) > 0 {
		if err := c.fsm.restoreNewest(c.stores.Snapshots, metas); err != nil {
			return last, err
		}
		last.Index, last.Term = metas[0].Index, metas[0].Term
	}
	end, err := c.stores.Log.LastIndex()
	if err != nil {
		return last, fmt.Errorf("cannot read last index: %w", err)
	}
	for i := last.Index + 1; i <= end; i++ {
		var l raft.Log
		if err := readLog(c.stores.Log, i, &l); err != nil {
			return last, err
		}
		if l.Type == raft.LogCommand {
			c.fsm.Apply(&l)
		}
		last = l
	}
	return last, c.fsm.stoppedBy()
}

// removeOthers appends an entry that removes all other members: the leader would have raft call them back otherwise.
func (c *Controller) removeOthers(s *policy.State, last raft.Log, reason string) (names []string, err error) {
	it := codec.Item{By: policy.Principal("member/" + c.self.ID), Reason: "recovered as the only survivor: " + reason}
	for m := range s.Members() {
		if m.Name != c.self.ID {
			it.Changes = append(it.Changes, &policy.RemoveMember{Name: m.Name})
			names = append(names, m.Name)
		}
	}
	if names == nil {
		return nil, nil
	}
	body, err := codec.PackItem(s.Level(), it)
	if err != nil {
		return nil, err
	}
	data, err := c.packer.Pack(s.Index(), s.At(), [][]byte{body})
	if err != nil {
		return nil, err
	}
	if err := c.stores.Log.StoreLog(&raft.Log{Index: last.Index + 1, Term: max(last.Term, 1), Type: raft.LogCommand, Data: data}); err != nil {
		return nil, fmt.Errorf("cannot write to the log: %w", err)
	}
	return names, nil
}
