package collector

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// checkpointInterval is the minimum time between two checkpoints. It determines how much of the
// current hour's counters a crash can lose.
const checkpointInterval = 45 * time.Second

func (f dayFiles) checkpointPath() string { return filepath.Join(f.dir, "current-hour") }

// saveCheckpointIfDue writes the counters of the current hour to disk if checkpointInterval has
// passed since the last time. It holds c.mu only while it copies the counters.
func (c *Collector) saveCheckpointIfDue() {
	c.mu.Lock()
	h := c.hours
	// While a finished hour waits to be written, do not overwrite the checkpoint, which is the only
	// copy of that hour on disk.
	if h.lastAdvance.Sub(h.lastCheckpoint).Abs() < checkpointInterval || len(c.closedHours) > 0 {
		c.mu.Unlock()
		return
	}
	h.lastCheckpoint = h.lastAdvance
	var blocks []block
	var copies []rowSums
	for id, q := range h.queries {
		blocks = append(blocks, h.newBlock(id, h.lastAdvance))
		copies = append(copies, q.snapshot())
	}
	c.mu.Unlock()

	for i := range blocks {
		blocks[i].Rows = toCounters(copies[i].sums, &copies[i].grouping, c.resolveNames)
	}
	b, err := encodeBlocks(blocks)
	if err == nil {
		err = replaceFile(c.files.checkpointPath(), b)
	}
	if err != nil {
		c.log.Error("cannot save the counters of the current hour", "error", err)
	}
}

// restoreCheckpoint appends the counters in the previous run's checkpoint to the daily file, and
// then removes the checkpoint. Repeating this after a crash is harmless.
func (f dayFiles) restoreCheckpoint() error {
	b, err := os.ReadFile(f.checkpointPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var blocks []block
	if err == nil {
		err = decodeBlocks(b, func(uint32) bool { return true }, func(one block) { blocks = append(blocks, one) })
	}
	if err == nil {
		err = f.appendBlocks(blocks)
	}
	if err != nil {
		return err
	}
	return f.removeCheckpoint()
}

func (f dayFiles) removeCheckpoint() error { return os.RemoveAll(f.checkpointPath()) }
