package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/lib/atomicfile"
)

// noopSpeaker is the placeholder speaker for offline operations on a stopped node.
type noopSpeaker struct{}

func (noopSpeaker) Set(context.Context, wanted.Set) error {
	return errors.New("the node is not running")
}
func (noopSpeaker) Report(wanted.Part) wanted.Status { return wanted.Status{} }

// openOfflineController opens the data of a stopped node. It returns controller.ErrLocked if the
// node is running.
func openOfflineController(cfg Config, version string, log *slog.Logger) (*controller.Controller, error) {
	elapsed, err := newElapsedClock()
	if err != nil {
		return nil, err
	}
	members := []controller.Member{{ID: cfg.Node, RaftAddress: cfg.Node, APIAddress: cfg.API}}
	if len(cfg.Cluster.Members) > 0 {
		members = nil
	}
	for _, m := range cfg.Cluster.Members {
		members = append(members, controller.Member{ID: m.ID, RaftAddress: m.Raft, APIAddress: m.API})
	}
	return controller.New(controller.Config{
		Cluster: cfg.Cluster.Name, NodeID: cfg.Node, DataDir: cfg.DataDir, Version: version, Members: members,
	}, controller.Deps{Logger: log, Elapsed: elapsed, Now: time.Now, Speaker: noopSpeaker{}, Streams: newRaftStreams(cfg, nil, nil)})
}

// Recover makes a stopped node the only member of its cluster.
func Recover(cfg Config, version, reason string, log *slog.Logger) (controller.Recovered, error) {
	c, err := openOfflineController(cfg, version, log)
	if err != nil {
		return controller.Recovered{}, err
	}
	out, err := c.Recover(reason)
	return out, errors.Join(err, c.Close(), restoreDataDirOwner(cfg))
}

// RestoreRequest describes a restore.
type RestoreRequest struct {
	Backup  *controller.Backup
	Members controller.MemberSource
	Replace bool // allows the node to have data
	Now     time.Time
}

// Restored describes the result of Restore.
type Restored struct {
	controller.Restored
	Aside  string // directory that holds the old data; empty if there was none
	Damage error  // why a part of the old data could not be read
}

// stagingDir is the subdirectory of the data directory in which a restore is prepared.
const stagingDir = "restoring"

// Restore restores a backup into the data directory of a stopped node. It moves the existing data
// into a subdirectory only after the restored data is complete.
func Restore(cfg Config, version string, req RestoreRequest, log *slog.Logger) (out Restored, err error) {
	lock, err := controller.LockDir(cfg.DataDir)
	if err != nil {
		return out, err
	}
	staged := cfg
	staged.DataDir = filepath.Join(cfg.DataDir, stagingDir)
	defer func() { err = errors.Join(err, os.RemoveAll(staged.DataDir), restoreDataDirOwner(cfg), lock.Close()) }()
	var old controller.OldData
	old, out.Damage = controller.ReadOldData(cfg.DataDir)
	if err := os.RemoveAll(staged.DataDir); err != nil { // An earlier restore may have been killed.
		return out, err
	}
	c, err := openOfflineController(staged, version, log)
	if err != nil {
		return out, err
	}
	out.Restored, err = c.Restore(req.Backup, controller.RestoreOptions{Members: req.Members, Old: old, Joined: cfg.Cluster.Join})
	if err = errors.Join(err, c.Close()); err != nil {
		return out, err
	}
	// Without a state there is nothing to keep, but the files that are in the way go with the
	// staging directory.
	aside := filepath.Join(staged.DataDir, "empty")
	if old.State != nil || out.Damage != nil {
		if !req.Replace {
			return out, fmt.Errorf("cannot restore: %w", controller.ErrNotEmpty)
		}
		aside = filepath.Join(cfg.DataDir, "before-restore-"+req.Now.UTC().Format("20060102T150405Z"))
		out.Aside = aside
	}
	if err := os.Mkdir(aside, 0o700); err != nil {
		return Restored{}, fmt.Errorf("cannot move the old data aside: %w", err)
	}
	names := []string{"snapshots", "raft.db-journal", "raft.db"}
	if out.Aside != "" {
		names = append(names, "audit")
	}
	if err := moveEntries(cfg.DataDir, aside, names); err != nil {
		return out, fmt.Errorf("cannot move the old data aside: %w", err)
	}
	if err := moveEntries(staged.DataDir, cfg.DataDir, names); err != nil {
		return out, fmt.Errorf("cannot move the restored data into place: %w", err)
	}
	return out, restoreHistory(cfg, req.Backup)
}

// moveEntries durably moves those of the named entries that exist from one directory to another.
func moveEntries(from, to string, names []string) error {
	for _, name := range names {
		if err := os.Rename(filepath.Join(from, name), filepath.Join(to, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return errors.Join(atomicfile.SyncDir(to), atomicfile.SyncDir(from))
}
