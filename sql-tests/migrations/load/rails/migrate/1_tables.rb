class Tables < ActiveRecord::Migration[6.1]
  def change
    create_table :shops, id: :serial
    create_table :orders, id: :serial do |t|
      t.integer :shop_id, null: false
      t.string :code, limit: 40, null: false
      t.integer :total, null: false
    end
    create_table :lines, id: :serial do |t|
      t.references :order, type: :integer, null: false, foreign_key: true
    end
  end
end
