package history

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"iter"
	"os"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// These are the names of the buckets, and the keys in the meta bucket. The key of an incident is
// its ID, which begins with I and sorts by time. The key of a mitigation begins with M.
const (
	// entriesBucket maps each key to a HistoryEntry without its sources.
	entriesBucket = "entries"
	// indexBucket maps each key to an indexEntry.
	indexBucket = "index"
	// sourcesBucket maps an incident's key to its SampledSources, until the source addresses are
	// deleted.
	sourcesBucket = "sources"
	// changesBucket maps the sequence number of each entry's last change to the entry's key.
	changesBucket = "changes"
	metaBucket    = "meta"

	// instanceKey holds a random ID, by which other nodes recognise a new file.
	instanceKey  = "instance"
	formatKey    = "format"
	createdKey   = "created"
	compactedKey = "compacted"
	dayKey       = "day"     // result of incident.Store.Day
	damagedKey   = "damaged" // time at which damage was last found
	// incompleteKey holds the time at which an incomplete backup was last restored.
	incompleteKey = "incomplete"
)

// formatVersion is the version of the file format. It must change when an older build would misread
// or damage the file. A file without a version has this format.
const formatVersion = "1"

var (
	errNewerFormat = errors.New("a newer version of tidegate wrote the file")
	errClosed      = errors.New("the history is not open")
	errDamaged     = errors.New("the history is damaged")
	errNotFound    = errors.New("there is no such entry")
	errDiskFull    = errors.New("the disk is nearly full")
)

// dbFile wraps a bbolt database so that corruption causes errors instead of crashing the node.
type dbFile struct {
	path    string
	writing sync.Mutex // held during writes and compaction
	db      atomic.Pointer[bolt.DB]
	// damaged is true if corruption was found. The next call of open replaces the file.
	damaged atomic.Bool
	// unsalvaged lists the replaced files whose entries have not been copied yet.
	unsalvaged []*dbFile
}

// markDamaged flags the file as damaged, unless db has been replaced since the caller began to use
// it.
func (f *dbFile) markDamaged(db *bolt.DB) {
	if f.db.Load() == db {
		f.damaged.Store(true)
	}
}

// recoverFromDamage calls the given function. If that function panics, recoverFromDamage marks the
// file as damaged and returns errDamaged. The bbolt library panics on an unreadable page, and a
// truncated file causes a fault in its memory map.
func (f *dbFile) recoverFromDamage(db *bolt.DB, work func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			f.markDamaged(db)
			err = fmt.Errorf("%w: %v", errDamaged, cause)
		}
	}()
	return work()
}

func (f *dbFile) view(work func(*bolt.Tx) error) error {
	db := f.db.Load()
	if db == nil {
		return errClosed
	}
	err := f.recoverFromDamage(db, func() error { return db.View(work) })
	if errors.Is(err, bolterrors.ErrDatabaseNotOpen) && f.db.Load() != db {
		// Compaction has just replaced the database.
		return f.view(work)
	}
	return err
}

func (f *dbFile) update(work func(*bolt.Tx) error) error {
	f.writing.Lock()
	defer f.writing.Unlock()
	db := f.db.Load()
	if db == nil {
		return errClosed
	}
	if f.damaged.Load() {
		return errDamaged
	}
	return f.recoverFromDamage(db, func() error { return db.Update(work) })
}

// open opens the file unless it is already open and intact. It replaces a damaged file with a new
// one, into which it copies all entries that can still be read.
func (f *dbFile) open(now time.Time) error {
	if f.path == "" {
		return errClosed
	}
	var err error
	if f.db.Load() == nil && !f.damaged.Load() {
		f.queueUnsalvagedFiles()
		err = f.openOrCreate(now)
	}
	if f.damaged.Load() {
		err = f.replaceDamaged(now)
	}
	if err != nil {
		return err
	}
	return f.salvageAll(now)
}

// replaceDamaged renames the damaged file, queues it for salvage, and creates an empty file.
func (f *dbFile) replaceDamaged(now time.Time) error {
	old := &dbFile{path: f.path + damagedSuffix + now.UTC().Format("20060102T150405Z") + unsalvagedSuffix}
	if err := os.Rename(f.path, old.path); err != nil {
		return fmt.Errorf("cannot move the damaged history aside: %w", err)
	}
	old.db.Store(f.db.Swap(nil))
	f.unsalvaged = append(f.unsalvaged, old)
	f.damaged.Store(false)
	return f.openOrCreate(now)
}

// damagedSuffix, followed by a timestamp, is appended to the name of a damaged file when it is
// replaced.
const damagedSuffix = ".damaged-"

// recordTime stores a timestamp under key in the meta bucket.
func (f *dbFile) recordTime(key string, now time.Time) error {
	return f.update(func(tx *bolt.Tx) error { return putMessage(tx, metaBucket, []byte(key), timestamppb.New(now)) })
}

func (f *dbFile) openWith(options bolt.Options) error {
	options.Timeout = time.Second
	return f.recoverFromDamage(nil, func() error {
		db, err := bolt.Open(f.path, 0o600, &options)
		f.db.Store(db)
		return err
	})
}

// checkFormat opens a file read-only, and returns errNewerFormat if this build does not know its
// format.
func checkFormat(path string) error {
	trial := &dbFile{path: path}
	if err := trial.openWith(bolt.Options{ReadOnly: true, PreLoadFreelist: true}); err != nil {
		return err
	}
	err := trial.view(func(tx *bolt.Tx) error {
		meta := bucket(tx, metaBucket)
		if meta == nil || meta.Get([]byte(formatKey)) == nil {
			return nil
		}
		version, err := verifyChecksum(meta.Get([]byte(formatKey)))
		if err == nil && string(version) != formatVersion {
			return fmt.Errorf("%w in format %s, but this version reads format %s: upgrade the node", errNewerFormat, version, formatVersion)
		}
		return err
	})
	return errors.Join(err, trial.close())
}

// openOrCreate opens the file, and initialises its buckets if it is new. It marks the file as
// damaged if opening fails because of its content.
func (f *dbFile) openOrCreate(now time.Time) error {
	var err error
	// A panic during opening leaks the file lock. The read-only format check runs first because it
	// takes only a shared lock, so that after a panic the file can still be opened to salvage its
	// entries.
	if info, statErr := os.Stat(f.path); statErr == nil && info.Size() > 0 {
		err = checkFormat(f.path)
	}
	if err == nil {
		err = f.openWith(bolt.Options{FreelistType: bolt.FreelistMapType})
	}
	if err != nil {
		// A full disk or a missing permission is not damage.
		_, bySystem := errors.AsType[syscall.Errno](err)
		f.damaged.Store(!bySystem && !errors.Is(err, errNewerFormat) && !errors.Is(err, bolterrors.ErrTimeout))
		return fmt.Errorf("cannot open %q: %w", f.path, err)
	}
	ready := false
	err = f.view(func(tx *bolt.Tx) error {
		ready = bucket(tx, metaBucket) != nil
		return nil
	})
	if err != nil || ready {
		return err
	}
	err = f.update(func(tx *bolt.Tx) error {
		for _, name := range []string{entriesBucket, indexBucket, sourcesBucket, changesBucket, metaBucket} {
			if _, err := tx.CreateBucketIfNotExists([]byte(name)); err != nil {
				return err
			}
		}
		return errors.Join(
			bucket(tx, metaBucket).Put([]byte(formatKey), appendChecksum([]byte(formatVersion))),
			bucket(tx, metaBucket).Put([]byte(instanceKey), []byte(rand.Text())),
			putMessage(tx, metaBucket, []byte(createdKey), timestamppb.New(now)),
		)
	})
	if err != nil {
		return errors.Join(err, f.close())
	}
	return nil
}

func (f *dbFile) close() error {
	db := f.db.Swap(nil)
	switch {
	case db == nil:
		return nil
	case f.damaged.Load():
		// The close is not awaited, because bbolt may still hold one of its locks after a panic.
		go func() { _ = f.recoverFromDamage(db, db.Close) }()
		return nil
	default:
		return f.recoverFromDamage(db, db.Close)
	}
}

func isDiskNearlyFull(dir string) bool { return lacksDiskSpace(dir, 0) }

func bucket(tx *bolt.Tx, name string) *bolt.Bucket { return tx.Bucket([]byte(name)) }

// iterateDescending yields the keys and values of a bucket in descending key order. If the last
// argument is not nil, only keys less than it are yielded.
func iterateDescending(tx *bolt.Tx, name string, below []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		c := bucket(tx, name).Cursor()
		key, value := c.Last()
		if below != nil && bytes.Compare(key, below) >= 0 {
			c.Seek(below)
			key, value = c.Prev()
		}
		for key != nil && yield(key, value) {
			key, value = c.Prev()
		}
	}
}

// appendChecksum appends a CRC-32 to data, because bbolt does not checksum values.
func appendChecksum(data []byte) []byte {
	return binary.BigEndian.AppendUint32(data, crc32.ChecksumIEEE(data))
}

// verifyChecksum returns value without its checksum, or errDamaged if the checksum does not match.
func verifyChecksum(value []byte) ([]byte, error) {
	n := len(value) - crc32.Size
	if n < 0 || binary.BigEndian.Uint32(value[n:]) != crc32.ChecksumIEEE(value[:n]) {
		return nil, errDamaged
	}
	return value[:n], nil
}

func putMessage(tx *bolt.Tx, name string, key []byte, m proto.Message) error {
	// The encoding must be deterministic, because nodes compare checksums.
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		return err
	}
	return bucket(tx, name).Put(key, appendChecksum(data))
}

// getEncoded returns the value of a key without its checksum. It is valid only during the transaction.
func getEncoded(tx *bolt.Tx, name string, key []byte) ([]byte, error) {
	value := bucket(tx, name).Get(key)
	if value == nil {
		return nil, errNotFound
	}
	return verifyChecksum(value)
}

func getMessage(tx *bolt.Tx, name string, key []byte, into proto.Message) error {
	data, err := getEncoded(tx, name, key)
	if err != nil {
		return err
	}
	return proto.Unmarshal(data, into)
}
