# Deploys a tidegate cluster. The package must be installed on the nodes and on this machine.
- name: Validate the documents and generate the nodes' files
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Validate the documents
      ansible.builtin.command: tidegate plan --offline -f documents
      changed_when: false

    - name: Generate config files and certificates
      ansible.builtin.command: >-
        tidegate init --deploy --dir site --settings settings.yaml {{ tidegate_flags }}
        --name {{ groups.tidegate[0] }} --address {{ hostvars[groups.tidegate[0]].ansible_host }}
        {% for name in groups.tidegate[1:] %}--member {{ name }}={{ hostvars[name].ansible_host }} {% endfor %}
      register: generated
      changed_when: not generated.stdout.startswith('Nothing changed')

- name: Install the files and run the nodes, one at a time
  hosts: tidegate
  gather_facts: false
  become: true
  serial: 1
  force_handlers: true
  tasks:
    - name: Look for an earlier installation
      ansible.builtin.stat:
        path: /etc/tidegate/tls/ca.pem
      register: installed

    - name: Refuse to replace the certificate authority
      ansible.builtin.assert:
        that: installed.stat.checksum == lookup('file', 'site/' + inventory_hostname + '/tls/ca.pem', rstrip=false) | hash('sha1')
        fail_msg: The node has another CA than the directory site. Restore that directory from its backup.
        quiet: true
      when: installed.stat.exists

    - name: Copy the node's files
      ansible.builtin.copy:
        src: site/{{ inventory_hostname }}/
        dest: /etc/tidegate/
        owner: tidegate
        group: tidegate
        mode: "0600"
        directory_mode: "0750"
      notify: Files changed

    - name: Check the files, and restart a node that ran with others
      ansible.builtin.meta: flush_handlers

    # A new cluster is ready only once all its nodes run, so this task does not wait.
    - name: Start the services
      ansible.builtin.systemd:
        name: "{{ item }}"
        state: started
        enabled: true
      loop: [tidegate-speaker, tidegate, tidegate-flows]

  handlers:
    - name: Check the files on the node
      listen: Files changed
      ansible.builtin.command: tidegate check --config /etc/tidegate/node.yaml
      register: checked
      changed_when: false

    # The speaker keeps running, so the rules stay on the routers.
    - name: Restart the controller and the collector
      listen: Files changed
      ansible.builtin.systemd:
        name: "{{ item }}"
        state: restarted
      loop: [tidegate, tidegate-flows]
      when: installed.stat.exists and checked is succeeded

    - name: Wait until the node is ready
      listen: Files changed
      ansible.builtin.uri:
        url: http://127.0.0.1:7401/readyz
        use_proxy: false
      register: ready
      until: ready.status == 200
      retries: 30
      delay: 2
      when: installed.stat.exists and checked is succeeded

- name: Admit new nodes and apply the documents
  hosts: localhost
  gather_facts: false
  environment:
    TIDEGATE_SERVER: "{{ groups.tidegate | map('extract', hostvars, 'ansible_host') | product([':7400']) | map('join') | join(',') }}"
    TIDEGATE_TLS_DIR: site/admin
  tasks:
    - name: Wait for a leader
      ansible.builtin.command: tidegate cluster status -o json
      register: status
      until: status.rc == 0
      retries: 30
      delay: 2
      changed_when: false

    - name: Admit the nodes that are no members yet
      ansible.builtin.command: tidegate cluster join {{ item }} {{ hostvars[item].ansible_host }}:7400 --reason "listed in hosts.ini"
      loop: "{{ groups.tidegate | difference((status.stdout | from_json).nodes | map(attribute='id') | list) }}"
      register: joined
      until: joined.rc == 0
      changed_when: true

    - name: Apply the documents
      ansible.builtin.command: tidegate apply -f documents --reason "deployed with Ansible" -o json
      register: applied
      changed_when: applied.rc == 0 and (applied.stdout | from_json).plan.added + (applied.stdout | from_json).plan.changed != []
