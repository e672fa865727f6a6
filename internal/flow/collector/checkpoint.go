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
const checkpointEvery = 45 * time.Second

func (f files) checkpointPath() string { return filepath.Join(f.dir, "current-hour") }

// checkpoint saves the counters of the current hour if a checkpoint is due. It holds c.mu only
// while it copies them.
func (c *Collector) checkpoint() {
	c.mu.Lock()
	h := c.hours
	// The previous checkpoint is kept while its closed hour waits to be written.
	if h.last.Sub(h.saved).Abs() < checkpointEvery || len(c.closed) > 0 {
		c.mu.Unlock()
		return
	}
	h.saved = h.last
	var blocks []block
	var copies []rowSums
	for id, q := range h.all {
		blocks = append(blocks, h.block(id, h.last))
		copies = append(copies, q.snapshot())
	}
	c.mu.Unlock()

	for i := range blocks {
		blocks[i].Rows = counters(copies[i].sums, &copies[i].grouping, c.names)
	}
	b, err := encodeBlocks(blocks)
	if err == nil {
		err = replaceFile(c.files.checkpointPath(), b)
	}
	if err != nil {
		c.log.Error("cannot save the counters of the current hour", "error", err)
	}
}

// restoreCheckpoint appends the checkpoint of the previous run to the file of its day, and then
// removes the checkpoint. Repeating this after a crash is harmless.
func (f files) restore() error {
	b, err := os.ReadFile(f.checkpointPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var blocks []block
	if err == nil {
		err = decodeBlocks(b, func(uint32) bool { return true }, func(one block) { blocks = append(blocks, one) })
	}
	if err == nil {
		err = f.write(blocks)
	}
	if err != nil {
		return err
	}
	return f.dropCheckpoint()
}

func (f files) dropCheckpoint() error { return os.RemoveAll(f.checkpointPath()) }
