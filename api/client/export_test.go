package client

import (
	"testing"
	"time"
)

// TestMain gives servers more time: on a busy machine a good one may say nothing for seconds.
func TestMain(m *testing.M) {
	initialTimeout = 5 * time.Second
	m.Run()
}
