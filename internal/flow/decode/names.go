package decode

import (
	"net/netip"
	"strconv"
	"strings"
	"sync"
)

const (
	maxNames      = 8192 // interface names for each exporter
	maxNameLength = 64
	nameSize      = 160 // approximate octets for each name
)

type interfaceKey struct {
	exporter netip.Addr
	number   uint32
}

// interfaceNames holds the interface names that exporters have sent. It has its own lock, because
// queries read the names while datagrams are decoded.
type interfaceNames struct {
	mu  sync.RWMutex // guards the map
	all map[interfaceKey]string
}

func (d *Decoder) setInterfaceName(e *exporter, number uint32, name string) {
	if name == "" || len(name) > maxNameLength {
		return
	}
	n := &d.names
	n.mu.Lock()
	defer n.mu.Unlock()
	key := interfaceKey{e.address, number}
	if _, known := n.all[key]; !known {
		if e.nameCount >= maxNames || !d.memory.reserveOptional(nameSize) {
			return
		}
		e.nameCount++
	}
	if n.all == nil {
		n.all = map[interfaceKey]string{}
	}
	n.all[key] = strings.Clone(name) // The copy does not retain the field's padding.
}

// Interface returns the name of an exporter's interface if the exporter has sent one, and otherwise
// its number as text. It returns "" for number 0.
func (d *Decoder) Interface(address netip.Addr, number uint32) string {
	if number == 0 {
		return ""
	}
	d.names.mu.RLock()
	defer d.names.mu.RUnlock()
	if name := d.names.all[interfaceKey{address, number}]; name != "" {
		return name
	}
	return strconv.FormatUint(uint64(number), 10)
}
