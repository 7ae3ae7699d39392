# The files are temporary, so that no password stays on a server, and only a change of the cluster counts as one.
- name: Apply cluster.yaml
  check_mode: false
  vars:
    sidekick_apply: >-
      {{ ['skcli', '--json', 'apply', sidekick_directory.path ~ '/cluster.yaml', '--server', sidekick_server,
          '--secret-file', sidekick_directory.path ~ '/secret'] + sidekick_apply_options + (['--dry-run'] if ansible_check_mode else []) }}
  block:
    - name: Create a private directory
      ansible.builtin.tempfile:
        state: directory
        path: /run
        prefix: sidekick-ansible.
      when: not sidekick_is_restricted
      register: sidekick_directory
      changed_when: false

    - name: Copy cluster.yaml
      ansible.builtin.template:
        src: "{{ sidekick_cluster }}"
        dest: "{{ sidekick_directory.path }}/cluster.yaml"
        mode: "0600"
      when: not sidekick_is_restricted
      changed_when: false
      diff: false

    - name: Copy the further files
      ansible.builtin.copy:
        src: "{{ item }}"
        dest: "{{ sidekick_directory.path }}/"
        mode: preserve
      loop: "{{ sidekick_files }}"
      when: not sidekick_is_restricted
      changed_when: false
      diff: false

    # The environment of a task would be visible on a command line.
    - name: Copy the secrets
      ansible.builtin.command:
        argv: [install, -D, -m, "600", /dev/stdin, "{{ sidekick_directory.path }}/{{ '' if index == 0 else 'secrets/' }}{{ item.key }}"]
        stdin: "{{ item.value }}"
      loop: "{{ [{'key': 'secret', 'value': sidekick_secret}] + sidekick_secrets | dict2items }}"
      loop_control:
        index_var: index
      when: not sidekick_is_restricted
      changed_when: false
      no_log: true

    - name: Prepare the first pass
      ansible.builtin.set_fact:
        sidekick_result: "{{ {'pending': [] if sidekick_is_restricted else ['not applied yet'], 'problems': []} }}"

    # A witness would wait for a server to create the cluster.
    - name: Run skcli apply on the servers
      ansible.builtin.import_tasks: run.yml
      when: not sidekick_is_witness

    - name: Admit the restricted witness
      ansible.builtin.import_tasks: witness.yml
      when: sidekick_is_restricted and not sidekick_is_member

    - name: Run skcli apply on the witness
      ansible.builtin.import_tasks: run.yml
      when: sidekick_is_witness

    # An application is protected on its own server, which may have had its turn before the others joined. The last pass
    # finds what later servers have done in the one before.
    - name: Run skcli apply again where something was left
      ansible.builtin.include_tasks: run.yml
      loop: "{{ [] if ansible_check_mode else [2, 3] }}"
      loop_control:
        loop_var: sidekick_pass

  always:
    - name: Remove the private directory
      ansible.builtin.file:
        path: "{{ sidekick_directory.path }}"
        state: absent
      when: sidekick_directory.path is defined
      changed_when: false

- name: Show the plan
  ansible.builtin.debug:
    msg: "{{ sidekick_result.lines }}"
  when: ansible_check_mode and (sidekick_result.changes | default(0) > 0 or sidekick_result.pending | length > 0)

- name: Show what is not healthy
  ansible.builtin.debug:
    msg: "{{ sidekick_result.problems }}"
  when: sidekick_result.problems | default([]) | length > 0

- name: Require that the site matches the file
  ansible.builtin.assert:
    that: sidekick_result.pending | length == 0
    fail_msg: "{{ sidekick_result.pending }}"
    quiet: true
  when: not ansible_check_mode
