package history

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// batchSize is the number of entries written per transaction. It limits memory use and the time for
// which readers may wait.
const batchSize = 200

func entryKey(e *pb.HistoryEntry) []byte {
	if m := e.GetMitigation(); m != nil {
		return mitigationKey(m.GetMitigation(), m.GetCreated().AsTime())
	}
	return []byte(e.GetIncident().GetId())
}

func mitigationKey(id uint64, created time.Time) []byte {
	return fmt.Appendf(nil, "M%020d-%d", created.UnixNano(), id)
}

func isIncidentKey(key []byte) bool { return bytes.HasPrefix(key, []byte("I")) }

// compareByCopyPriority orders keys for a copy that may be interrupted. Incidents precede
// mitigations, and both are sorted newest first.
func compareByCopyPriority(a, b string) int {
	if isIncidentKey([]byte(a)) != isIncidentKey([]byte(b)) {
		return cmp.Compare(a, b)
	}
	return cmp.Compare(b, a)
}

// afterIncidents is a key that sorts after all incident keys and before all mitigation keys.
const afterIncidents = "J"

func entryEndTime(e *pb.HistoryEntry) time.Time {
	return cmp.Or(e.GetIncident().GetEnded(), e.GetMitigation().GetLast()).AsTime()
}

// indexEntry is a value in the index bucket, which lets a query skip an entry without decoding it.
// It contains, in order: the sequence number of the entry's last change, its end in Unix seconds,
// the lowest and highest address of its targets, the encoded incident without details, and a
// checksum.
type indexEntry []byte

// These are the byte offsets of the fields in an indexEntry.
const (
	endedOffset    = 8
	lowestOffset   = 16
	highestOffset  = 32
	overviewOffset = 48
)

func newIndexEntry(sequence uint64, e *pb.HistoryEntry) (indexEntry, error) {
	out := make([]byte, overviewOffset)
	binary.BigEndian.PutUint64(out, sequence)
	binary.BigEndian.PutUint64(out[endedOffset:], uint64(entryEndTime(e).Unix()))
	for i, target := range targetsOf(e.GetIncident()) {
		lowest, highest := addressRange(target)
		if i == 0 || bytes.Compare(lowest, out[lowestOffset:highestOffset]) < 0 {
			copy(out[lowestOffset:], lowest)
		}
		if bytes.Compare(highest, out[highestOffset:]) > 0 {
			copy(out[highestOffset:], highest)
		}
	}
	out, err := proto.MarshalOptions{}.MarshalAppend(out, incidentOverview(e.GetIncident()))
	return appendChecksum(out), err
}

func targetsOf(in *pb.Incident) []netip.Prefix { return incident.ParsePrefixes(in.GetTargets()) }

// incidentOverview returns a consolidated copy of an incident without its details, or nil for a nil
// incident.
func incidentOverview(in *pb.Incident) *pb.Incident {
	brief := incident.Consolidate(nil, proto.CloneOf(in))
	if brief != nil {
		incident.StripDetails(brief)
	}
	return brief
}

// addressRange returns the first and the last address of a prefix, each in 16-byte form.
func addressRange(p netip.Prefix) (lowest, highest []byte) {
	first := p.Masked().Addr().As16()
	last := first
	for bit := range p.Addr().BitLen() - p.Bits() {
		last[len(last)-1-bit/8] |= 1 << (bit % 8)
	}
	return first[:], last[:]
}

func (x indexEntry) sequence() []byte { return x[:endedOffset] }

func (x indexEntry) ended() time.Time {
	return time.Unix(int64(binary.BigEndian.Uint64(x[endedOffset:])), 0)
}

// lastActive returns the end of the entry, or its last activity on the clock of the raft log if a
// slower clock has dated it. It decodes no other field, because a node reads all entries at its start.
func (x indexEntry) lastActive() time.Time {
	entry, err := verifyChecksum(x)
	if err != nil {
		return x.ended() // List reports the damage.
	}
	var in pb.Incident
	wanted := in.ProtoReflect().Descriptor().Fields().ByName("last_active_in_log").Number()
	for fields := entry[overviewOffset:]; len(fields) > 0; {
		number, _, size := protowire.ConsumeField(fields)
		if size < 0 || number == wanted && proto.Unmarshal(fields[:size], &in) != nil {
			break
		}
		fields = fields[size:]
	}
	if logged := in.GetLastActiveInLog().AsTime(); logged.After(x.ended()) {
		return logged
	}
	return x.ended()
}

func readEntry(tx *bolt.Tx, key []byte, withSources bool) (*pb.HistoryEntry, error) {
	e := &pb.HistoryEntry{}
	if err := getMessage(tx, entriesBucket, key, e); err != nil {
		return nil, err
	}
	if in := e.GetIncident(); in != nil && withSources {
		var err error
		if in.Sources, err = readSources(tx, key); err != nil {
			return nil, err
		}
	}
	return e, nil
}

// readSources returns the sources of a stored incident, which are marked as expired if they have
// been deleted.
func readSources(tx *bolt.Tx, key []byte) (*pb.SampledSources, error) {
	sources := &pb.SampledSources{}
	err := getMessage(tx, sourcesBucket, key, sources)
	if errors.Is(err, errNotFound) {
		return &pb.SampledSources{Expired: true}, nil
	}
	return sources, err
}

// getEntry returns the entry with the given key, or nil if it is missing or damaged. A damaged
// entry marks the whole file as damaged.
func (h *History) getEntry(tx *bolt.Tx, key []byte, withSources bool) *pb.HistoryEntry {
	e, err := readEntry(tx, key, withSources)
	if err != nil && !errors.Is(err, errNotFound) {
		h.file.markDamaged(tx.DB())
	}
	return e
}

func deleteEntry(tx *bolt.Tx, key []byte) error {
	var errs []error
	if old := indexEntry(bucket(tx, indexBucket).Get(key)); old != nil {
		errs = append(errs, bucket(tx, changesBucket).Delete(old.sequence()))
	}
	for _, name := range []string{entriesBucket, indexBucket, sourcesBucket} {
		errs = append(errs, bucket(tx, name).Delete(key))
	}
	return errors.Join(errs...)
}

// writeEntry stores e in place of any entry with the same key, and gives it a new sequence number.
// It modifies e while it runs.
func writeEntry(tx *bolt.Tx, e *pb.HistoryEntry) error {
	key := entryKey(e)
	if err := deleteEntry(tx, key); err != nil {
		return err
	}
	if in := e.GetIncident(); in != nil {
		if !in.GetSources().GetExpired() {
			if err := putMessage(tx, sourcesBucket, key, in.GetSources()); err != nil {
				return err
			}
		}
		sources := in.GetSources()
		defer func() { in.Sources = sources }()
		in.Sources = nil
	}
	sequence, err := bucket(tx, changesBucket).NextSequence()
	if err != nil {
		return err
	}
	x, err := newIndexEntry(sequence, e)
	return errors.Join(err, putMessage(tx, entriesBucket, key, e), bucket(tx, indexBucket).Put(key, x), bucket(tx, changesBucket).Put(x.sequence(), key))
}

// Merge merges copies of entries into the file in batches. It returns an error if the disk
// is nearly full.
func (h *History) Merge(entries []*pb.HistoryEntry) error {
	for some := range slices.Chunk(entries, batchSize) {
		if err := h.storeBatch(fromElsewhere, some); err != nil {
			return err
		}
	}
	return nil
}

// entryOrigin tells whether the incident store already knows the contents of an entry.
type entryOrigin int

const (
	fromElsewhere entryOrigin = iota
	fromIncidentStore
)

// storeBatch merges entries of the given origin into the file in one transaction. Entries from the
// incident store are not copied, and lose their source addresses if those have expired.
func (h *History) storeBatch(origin entryOrigin, entries []*pb.HistoryEntry) error {
	if isDiskNearlyFull(h.cfg.Dir) {
		return errDiskFull
	}
	return h.file.update(func(tx *bolt.Tx) error {
		for _, e := range entries {
			if origin == fromElsewhere {
				e = proto.CloneOf(e)
			}
			if err := h.mergeEntry(tx, origin, e); err != nil {
				return err
			}
		}
		return nil
	})
}

// mergeEntry merges e with the stored entry of the same key, and passes the result to the incident
// store if that may lack a part of it. It writes only if the stored entry changes, so that
// replication converges. It skips entries that have expired or cannot be stored.
func (h *History) mergeEntry(tx *bolt.Tx, origin entryOrigin, e *pb.HistoryEntry) error {
	key := entryKey(e)
	old := h.getEntry(tx, key, true)
	age := min(h.deps.Now().Sub(entryEndTime(e)), h.deps.Now().Sub(entryEndTime(old)))
	known := e.GetMitigation() != nil || isIncidentKey(key) && len(key) <= bolt.MaxKeySize
	if !known || age > h.cfg.Keep {
		return nil
	}
	if _, err := proto.Marshal(e); err != nil {
		h.deps.Logger.Warn("cannot encode an entry of the incident history", "entry", string(key), "error", err)
		return nil
	}
	if in := e.GetIncident(); in != nil {
		in.Sources = cmp.Or(in.GetSources(), &pb.SampledSources{})
		if age > h.cfg.KeepSources {
			incident.DeleteSources(in)
		}
	}
	// The incident store has all that it saved itself, unless it took over an ID without its record.
	storeLacksOld := origin == fromIncidentStore && coversMore(old.GetIncident(), e.GetIncident())
	if old != nil {
		e = incident.MergeEntries(old, e)
	}
	if in := e.GetIncident(); in != nil && age > h.cfg.KeepSources {
		incident.DeleteSources(in)
	}
	changed := !proto.Equal(e, old)
	if storeLacksOld || (changed && origin == fromElsewhere) {
		h.deps.Incidents.MergeSavedEntry(e, h.deps.Now())
	}
	if !changed {
		return nil
	}
	if in := e.GetIncident(); in != nil {
		h.scheduleReviewFrom(in.GetBegan().AsTime())
	}
	return writeEntry(tx, e)
}

// coversMore reports whether a stored incident, which may be nil, has a longer past than its new version.
func coversMore(stored, in *pb.Incident) bool {
	beganEarlier := stored.GetBegan().AsTime().Before(in.GetBegan().AsTime())
	return stored != nil && (beganEarlier || stored.GetFollowed().AsDuration() > in.GetFollowed().AsDuration())
}

// Expire deletes the entries and source addresses whose retention period has ended. If compaction
// is due, it then purges the deleted data from the disk.
func (h *History) Expire() error {
	now := h.deps.Now()
	h.removeOldFiles(now)
	var due [][]byte
	err := h.file.view(func(tx *bolt.Tx) error {
		sources := bucket(tx, sourcesBucket)
		for key, entry := range iterateDescending(tx, indexBucket, nil) {
			if age := now.Sub(indexEntry(entry).ended()); age > h.cfg.Keep || age > h.cfg.KeepSources && sources.Get(key) != nil {
				due = append(due, bytes.Clone(key))
			}
		}
		return nil
	})
	for some := range slices.Chunk(due, batchSize) {
		if err != nil {
			break
		}
		err = h.file.update(func(tx *bolt.Tx) error {
			var errs []error
			if !h.hasRunExpire {
				// After downtime or a shortened retention period, compaction is due immediately.
				errs = append(errs, bucket(tx, metaBucket).Delete([]byte(compactedKey)))
			}
			for _, key := range some {
				if e := h.getEntry(tx, key, false); e.GetIncident() == nil || now.Sub(entryEndTime(e)) > h.cfg.Keep {
					errs = append(errs, deleteEntry(tx, key))
				} else {
					incident.DeleteSources(e.GetIncident())
					errs = append(errs, writeEntry(tx, e))
				}
			}
			return errors.Join(errs...)
		})
	}
	if err != nil {
		return err
	}
	h.saving.Lock()
	defer h.saving.Unlock()
	h.hasRunExpire = true
	return h.file.compact(now)
}
