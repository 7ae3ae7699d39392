# ansible-playbook -i INVENTORY ansible.yaml, with sidekick.deb and cluster.yaml beside this file, and sidekick_secret in a vault.
- name: PostgreSQL that survives either server
  hosts: sidekick
  become: true
  tasks:
    - name: Create the configuration directory
      ansible.builtin.file: {path: /etc/sidekick, state: directory, mode: "0755"}
    - name: Copy the package
      ansible.builtin.copy: {src: sidekick.deb, dest: /var/cache/sidekick.deb, mode: "0644"}
    - name: Install Sidekick
      ansible.builtin.apt: {deb: /var/cache/sidekick.deb}
    - name: Install PostgreSQL
      ansible.builtin.apt: {name: postgresql, update_cache: true}
    - name: Copy the description of the cluster
      ansible.builtin.copy: {src: cluster.yaml, dest: /etc/sidekick/cluster.yaml, mode: "0644"}
    # A file, because Ansible puts the environment of a task on a command line.
    - name: Copy the shared secret
      ansible.builtin.copy: {content: "{{ sidekick_secret }}", dest: /etc/sidekick/secret, mode: "0600"}
      no_log: true
    - name: Apply the description
      ansible.builtin.command: skcli apply /etc/sidekick/cluster.yaml --secret-file /etc/sidekick/secret
      register: applied
      changed_when: "'nothing was changed' not in applied.stdout"
