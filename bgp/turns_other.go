//go:build !linux

package bgp

import "time"

// processorTime is not known here: all time counts as such, and no turn rests.
func processorTime() time.Duration { return time.Duration(time.Now().UnixNano()) }
