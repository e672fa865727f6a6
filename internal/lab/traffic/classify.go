package traffic

import (
	"fmt"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// classifier assigns received packets to traffic classes, by their mark or by a Watch.
type classifier struct {
	marks   map[uint32]string
	watches []parsedWatch
}

type parsedWatch struct {
	class string
	match flowspec.Match
}

func newClassifier(s *Spec) (*classifier, error) {
	c := &classifier{marks: map[uint32]string{}}
	for _, f := range s.Flows {
		c.marks[classMark(f.Class)] = f.Class
	}
	for _, class := range s.Classes {
		c.marks[classMark(class)] = class
	}
	for _, w := range s.Watches {
		m, err := flowspec.ParseMatch(w.Match)
		if err != nil {
			return nil, fmt.Errorf("cannot count packets of class %s: %w", w.Class, err)
		}
		c.watches = append(c.watches, parsedWatch{w.Class, m})
	}
	return c, nil
}

// classify returns the class that the packet's mark identifies. Without a known mark, it returns
// the class of the first matching Watch, or Other if none matches.
func (c *classifier) classify(p *Packet) string {
	if class, ok := c.marks[p.Mark]; ok && p.Mark != 0 {
		return class
	}
	for _, w := range c.watches {
		if w.match.Matches(&p.Packet) {
			return w.class
		}
	}
	return Other
}
