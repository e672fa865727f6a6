package decode

import (
	"net/netip"
	"strconv"
	"strings"
	"sync"
)

const (
	maxNames      = 8192 // of an exporter
	maxNameLength = 64
	nameSize      = 160 // about the memory of the longest, in octets
)

type link struct {
	exporter netip.Addr
	number   uint32
}

// names has the names of interfaces. Queries read them while datagrams are decoded.
type names struct {
	mu  sync.RWMutex // guards all
	all map[link]string
}

func (d *Decoder) setName(e *exporter, number uint32, name string) {
	if name == "" || len(name) > maxNameLength {
		return
	}
	n := &d.names
	n.mu.Lock()
	defer n.mu.Unlock()
	key := link{e.address, number}
	if _, known := n.all[key]; !known {
		if e.names >= maxNames || !d.memory.takeSpare(nameSize) {
			return
		}
		e.names++
	}
	if n.all == nil {
		n.all = map[link]string{}
	}
	n.all[key] = strings.Clone(name) // without the padding of its field
}

// Interface is the name of an exporter's interface, if it told one, or else its number; empty for 0.
func (d *Decoder) Interface(address netip.Addr, number uint32) string {
	if number == 0 {
		return ""
	}
	d.names.mu.RLock()
	defer d.names.mu.RUnlock()
	if name := d.names.all[link{address, number}]; name != "" {
		return name
	}
	return strconv.FormatUint(uint64(number), 10)
}
