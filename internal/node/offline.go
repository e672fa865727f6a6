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

// Restore restores a backup into the data directory of a stopped node. If the argument replace is
// true, it first moves any existing data into a subdirectory, and returns that subdirectory's path.
func Restore(cfg Config, version string, b *controller.Backup, replace bool, now time.Time, log *slog.Logger) (aside string, err error) {
	c, err := openOfflineController(cfg, version, log)
	if err != nil {
		return "", err
	}
	empty, err := c.Empty()
	if err == nil && !empty && replace {
		if err = c.Close(); err == nil {
			aside, err = moveOldDataAside(cfg.DataDir, now)
		}
		if err != nil {
			return aside, err
		}
		if c, err = openOfflineController(cfg, version, log); err != nil {
			return aside, err
		}
	}
	if err == nil {
		err = c.Restore(b)
	}
	if err == nil {
		err = restoreHistory(cfg, b)
	}
	return aside, errors.Join(err, c.Close(), restoreDataDirOwner(cfg))
}

// moveOldDataAside moves the raft log, the snapshots and the audit files into a new subdirectory of
// dir, and returns its path.
func moveOldDataAside(dir string, now time.Time) (string, error) {
	to := filepath.Join(dir, "before-restore-"+now.UTC().Format("20060102T150405Z"))
	if err := os.Mkdir(to, 0o700); err != nil {
		return "", fmt.Errorf("cannot move the old data aside: %w", err)
	}
	for _, name := range []string{"raft.db", "raft.db-journal", "snapshots", "audit"} {
		if err := os.Rename(filepath.Join(dir, name), filepath.Join(to, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return to, fmt.Errorf("cannot move the old data aside: %w", err)
		}
	}
	return to, nil
}
